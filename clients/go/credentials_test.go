package rlnode

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"rlnode/internal/fakenode"
)

const secret = "the-secret-of-the-shop"

// An identity is a certificate for `edge.test` and 127.0.0.1 that is its own authority.
type identity struct{ cert, key string }

func newIdentity(t *testing.T) identity {
	public, private, err := ed25519.GenerateKey(nil)
	wantError(t, err, nil)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		NotAfter:     time.Now().Add(time.Hour),
		DNSNames:     []string{"edge.test"},
		IPAddresses:  []net.IP{{127, 0, 0, 1}},
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	wantError(t, err, nil)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	wantError(t, err, nil)
	return identity{
		cert: newFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}))),
		key:  newFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))),
	}
}

// serverConfig requires a client with the same identity.
func (i identity) serverConfig(t *testing.T) *tls.Config {
	keys, err := newKeyring(i.credentials(), quiet)
	wantError(t, err, nil)
	return &tls.Config{
		Certificates: []tls.Certificate{keys.certificate},
		ClientCAs:    keys.roots,
		ClientAuth:   tls.RequireAndVerifyClientCert,
	}
}

func (i identity) credentials() Credentials {
	return Credentials{Token: secret, CAFile: i.cert, CertFile: i.cert, KeyFile: i.key}
}

func newFile(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "file")
	wantError(t, os.WriteFile(path, []byte(content), 0o600), nil)
	return path
}

func openWith(t *testing.T, credentials Credentials, addresses ...string) *Client {
	t.Helper()
	client, err := NewWithCredentials(Options{Addresses: addresses, Timeout: patience, Logger: quiet}, credentials)
	wantError(t, err, nil)
	t.Cleanup(func() { client.Close() })
	return client
}

func wantWithoutSecret(t *testing.T, message any, part string) {
	t.Helper()
	if text := fmt.Sprint(message); !strings.Contains(text, part) || strings.Contains(text, secret) {
		t.Fatalf("got %q, want %q and no token", text, part)
	}
}

func wantRefusal(t *testing.T, client *Client, part string) {
	t.Helper()
	_, err := client.Check(background, alice)
	wantError(t, err, ErrCredential)
	wantWithoutSecret(t, err, part)
}

func TestEachSideVerifiesTheOtherBeforeTheHello(t *testing.T) {
	own, foreign := newIdentity(t), newIdentity(t)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		config := own.serverConfig(t)
		config.MaxVersion = version
		node := fakenode.TCP{TLS: config}.Start(t, fakenode.Allow)
		for credentials, part := range map[Credentials]string{
			{Token: secret}:                              "not trusted",
			foreign.credentials():                        "not trusted",
			{CAFile: own.cert, ServerName: "other.test"}: "other.test",
			{CAFile: own.cert, CertFile: foreign.cert, KeyFile: foreign.key}: "TLS alert",
		} {
			wantRefusal(t, openWith(t, credentials, node.Address), part)
		}
		want(t, len(node.Hellos()), 0)
		want(t, check(t, openWith(t, own.credentials(), node.Address), alice).LimitName, "fake")
		want(t, node.Hellos()[0].Token, secret)
	}
}

func TestARefusedCredentialIsAnErrorUnlessAnotherNodeAnswers(t *testing.T) {
	for code, part := range map[byte]string{8: "requires a credential", 9: "does not accept", 10: "`check`"} {
		node := fakenode.TCP{Greet: func(h *fakenode.Hello) { h.Reject(code) }}.Start(t, fakenode.Allow)
		client := openWith(t, Credentials{Token: secret}, node.Address, fakenode.SocketPath(t, "unix"))
		for range 100 {
			wantRefusal(t, client, part)
		}
		want(t, len(node.Hellos()) < 50, true)

		calls := numberedCalls(recordsMax + 1)
		wantError(t, client.Batch(background, calls), nil)
		wantError(t, calls[recordsMax].Err, ErrCredential)
		_, err := client.Reserve(background, alice, ReserveOptions{})
		wantError(t, err, ErrCredential)
		_, err = client.Release(background, ReservationID{1})
		wantError(t, err, ErrCredential)

		client = open(t, Options{}, node.Address, fakenode.Start(t, "tcp", fakenode.Allow).Address)
		want(t, check(t, client, alice).LimitName, "fake")
	}
}

func TestFilesRotateAndTheirLastUsableContentServes(t *testing.T) {
	own, files := newIdentity(t), newIdentity(t).credentials()
	files.Token, files.TokenFile = "", newFile(t, "\ufeff#old\r\n\r\n first \r\nother\r\n")
	node := fakenode.TCP{TLS: own.serverConfig(t)}.Start(t, answerOnce)
	client := openWith(t, files, node.Address)
	wantRefusal(t, client, "not trusted")

	wantError(t, os.Rename(own.cert, files.CertFile), nil)
	wantError(t, os.Rename(own.key, files.KeyFile), nil)
	eventually(t, "the node answers", func() bool {
		answer, _ := client.Check(background, alice)
		return answer.LimitName == "fake"
	})
	wantError(t, os.Remove(files.CertFile), nil)
	for _, content := range []string{"second", ""} {
		wantError(t, os.Rename(newFile(t, content), files.TokenFile), nil)
		want(t, check(t, client, alice).LimitName, "fake")
	}
	for i, token := range []string{"first", "second", "second"} {
		want(t, node.Hellos()[i].Token, token)
	}
}

func TestUnusableCredentialsFailOnlyAClientWithTCP(t *testing.T) {
	own, empty := newIdentity(t), newFile(t, "\n")
	for credentials, part := range map[Credentials]string{
		{Token: secret, TokenFile: empty}:                 "not both",
		{Token: secret + " x"}:                            "printable ASCII",
		{Token: strings.Repeat("x", tokenBytesMax+1)}:     "256 bytes",
		{TokenFile: empty}:                                empty,
		{TokenFile: empty + ".absent"}:                    "no such file",
		{CAFile: own.key}:                                 "no PEM certificate",
		{CertFile: own.cert}:                              "or neither",
		{CertFile: own.cert, KeyFile: newIdentity(t).key}: "does not match",
	} {
		_, err := NewWithCredentials(Options{Addresses: []string{"tls://edge.test:1"}}, credentials)
		wantWithoutSecret(t, err, part)
		openWith(t, credentials, fakenode.SocketPath(t, "unix"))
	}
}

func TestTheEnvironmentFillsEmptyCredentials(t *testing.T) {
	for _, name := range []string{"TOKEN", "TOKEN_FILE", "CA_FILE", "CERT_FILE", "KEY_FILE", "SERVER_NAME"} {
		t.Setenv("RLNODE_"+name, name)
	}
	want(t, Credentials{}.withEnvironment(),
		Credentials{"TOKEN", "TOKEN_FILE", "CA_FILE", "CERT_FILE", "KEY_FILE", "SERVER_NAME"})
	given := Credentials{"", "b", "c", "d", "e", "f"}
	want(t, given.withEnvironment(), given)
}

func TestPrintingHidesTheToken(t *testing.T) {
	var text strings.Builder
	credentials := Credentials{Token: secret}
	fmt.Fprintf(&text, "%v %+[1]v %#[1]v %+v", credentials, openWith(t, credentials, "tcp://edge.test:1"))
	slog.New(slog.NewJSONHandler(&text, nil)).Info("start", "credentials", credentials)
	wantWithoutSecret(t, &text, "(hidden)")
}
