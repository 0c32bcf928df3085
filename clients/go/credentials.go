package rlnode

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
)

// Credentials identify a client to the nodes at tls:// and tcp:// addresses, and say which nodes it
// trusts. An empty field takes the value of its environment variable.
//
// The client reads the files for each new connection, so they can rotate. While a file is unusable,
// its last usable content serves.
type Credentials struct {
	// Token (RLNODE_TOKEN) has up to 256 bytes of printable ASCII without spaces. A tcp:// address
	// gets it unencrypted.
	Token string
	// TokenFile (RLNODE_TOKEN_FILE) has the token in its first line, after any `#` comments. Give at most
	// one of Token and TokenFile. Either overrides both variables.
	TokenFile string
	// CAFile (RLNODE_CA_FILE) has the PEM certificates of the authorities to trust. The default is
	// the system's roots.
	CAFile string
	// CertFile (RLNODE_CERT_FILE) and KeyFile (RLNODE_KEY_FILE) have the client's certificate and
	// its key, as PEM. Give both or neither.
	CertFile, KeyFile string
	// ServerName (RLNODE_SERVER_NAME) is the name that a node's certificate must have. The default
	// is the host of the address.
	ServerName string
}

// String hides the token.
func (c Credentials) String() string {
	if c.Token != "" {
		c.Token = "(hidden)"
	}
	type fields Credentials
	return fmt.Sprintf("%+v", fields(c))
}

// GoString hides the token.
func (c Credentials) GoString() string { return "rlnode.Credentials" + c.String() }

// LogValue hides the token.
func (c Credentials) LogValue() slog.Value { return slog.StringValue(c.String()) }

func (c Credentials) withEnvironment() Credentials {
	if c.Token == "" && c.TokenFile == "" {
		c.Token, c.TokenFile = os.Getenv("RLNODE_TOKEN"), os.Getenv("RLNODE_TOKEN_FILE")
	}
	c.CAFile = cmp.Or(c.CAFile, os.Getenv("RLNODE_CA_FILE"))
	c.CertFile = cmp.Or(c.CertFile, os.Getenv("RLNODE_CERT_FILE"))
	c.KeyFile = cmp.Or(c.KeyFile, os.Getenv("RLNODE_KEY_FILE"))
	c.ServerName = cmp.Or(c.ServerName, os.Getenv("RLNODE_SERVER_NAME"))
	return c
}

// A keyring has the last usable content of the credentials.
type keyring struct {
	source Credentials
	logger *slog.Logger

	mu          sync.Mutex
	token       string
	roots       *x509.CertPool
	certificate tls.Certificate
	isStale     bool
}

func newKeyring(source Credentials, logger *slog.Logger) (*keyring, error) {
	switch {
	case source.Token != "" && source.TokenFile != "":
		return nil, errors.New("rlnode: give a token or a token file, not both")
	case (source.CertFile == "") != (source.KeyFile == ""):
		return nil, errors.New("rlnode: give a certificate file and a key file, or neither")
	}
	k := &keyring{source: source, logger: logger}
	return k, k.read()
}

// current reads the files again, and returns what a new connection to a host needs.
func (k *keyring) current(host string) (token string, config *tls.Config) {
	k.mu.Lock()
	defer k.mu.Unlock()
	err := k.read()
	if err != nil && !k.isStale {
		k.logger.Warn("rlnode: the client keeps the last usable content of a file", "error", err)
	}
	k.isStale = err != nil

	certificate := k.certificate
	return k.token, &tls.Config{
		MinVersion: tls.VersionTLS12,
		ServerName: cmp.Or(k.source.ServerName, host),
		RootCAs:    k.roots,
		// The field Certificates would withhold a foreign certificate, and the node would then
		// report a missing one.
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certificate, nil },
	}
}

func (k *keyring) read() error {
	return errors.Join(k.readToken(), k.readRoots(), k.readCertificate())
}

func (k *keyring) readToken() error {
	text, what := k.source.Token, "the token"
	if path := k.source.TokenFile; path != "" {
		what = "the token file `" + path + "`"
		content, err := readText(path)
		if err != nil {
			return unusable(what, err)
		}
		text = firstToken(string(content))
	} else if text == "" {
		return nil
	}
	token := strings.TrimSpace(text)
	isForbidden := func(r rune) bool { return r <= ' ' || r > '~' }
	if token == "" || len(token) > tokenBytesMax || strings.ContainsFunc(token, isForbidden) {
		return unusable(what, fmt.Errorf("give 1 to %d bytes of printable ASCII without spaces", tokenBytesMax))
	}
	k.token = token
	return nil
}

func (k *keyring) readRoots() error {
	if k.source.CAFile == "" {
		return nil
	}
	what := "the CA file `" + k.source.CAFile + "`"
	content, err := readPEM(k.source.CAFile)
	if err != nil {
		return unusable(what, err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(content) {
		return unusable(what, errors.New("it has no PEM certificate"))
	}
	k.roots = roots
	return nil
}

func (k *keyring) readCertificate() error {
	if k.source.CertFile == "" {
		return nil
	}
	chain, chainErr := readPEM(k.source.CertFile)
	key, keyErr := readText(k.source.KeyFile)
	certificate, err := tls.X509KeyPair(chain, key)
	if err = cmp.Or(chainErr, keyErr, err); err != nil {
		return unusable("the certificate `"+k.source.CertFile+"` with the key `"+k.source.KeyFile+"`", err)
	}
	k.certificate = certificate
	return nil
}

// readPEM refuses a file that ends within a block. Package pem would silently drop that block.
func readPEM(path string) ([]byte, error) {
	content, err := readText(path)
	last := content[max(bytes.LastIndex(content, []byte("\n-----BEGIN ")), 0):]
	if block, _ := pem.Decode(last); block == nil && len(last) < len(content) {
		return nil, errors.New("its last PEM block is incomplete")
	}
	return content, err
}

// readText returns a file without byte order marks. Joined files can have several.
func readText(path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	return bytes.ReplaceAll(content, []byte("\ufeff"), nil), err
}

func unusable(what string, cause error) error {
	return fmt.Errorf("rlnode: cannot use %s: %w", what, cause)
}

// firstToken returns the first line of a token file that is neither empty nor a comment.
func firstToken(content string) string {
	for _, line := range strings.Split(content, "\n") {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			return line
		}
	}
	return ""
}
