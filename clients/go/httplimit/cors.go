package httplimit

import (
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// These bound the memory to about 2 MB, whatever callers send. A full memory starts again.
	preflightsMax     = 1024
	preflightBytesMax = 2048
	// preflightKept bounds how long a change of the application's rules goes unnoticed.
	preflightKept = 10 * time.Minute

	allowOrigin      = "Access-Control-Allow-Origin"
	allowCredentials = "Access-Control-Allow-Credentials"
	requestMethod    = "Access-Control-Request-Method"
	exposedHeaders   = "Retry-After, RateLimit, RateLimit-Policy, " +
		"X-RateLimit-Limit, X-RateLimit-Remaining, X-RateLimit-Reset"
)

// A crossOriginCall is what a preflight asks about, and what the request after it does.
type crossOriginCall struct {
	origin, host, path, method string
	// headers are those that a preflight asks about. Applications often answer with just these.
	headers string
}

func crossOriginCallOf(r *http.Request) (call crossOriginCall, preflight bool) {
	call = crossOriginCall{origin: r.Header.Get("Origin"), host: r.Host, path: r.URL.Path, method: r.Method}
	if preflight = isPreflight(r); preflight {
		call.method, call.headers = r.Header.Get(requestMethod), r.Header.Get("Access-Control-Request-Headers")
	}
	return call, preflight
}

func isPreflight(r *http.Request) bool {
	return r.Method == http.MethodOptions && r.Header.Get("Origin") != "" && r.Header.Get(requestMethod) != ""
}

// A preflightMemory has the application's latest answers to preflights. The caller passes in the time.
type preflightMemory struct {
	mu      sync.Mutex
	answers map[crossOriginCall]preflightAnswer
}

type preflightAnswer struct {
	header http.Header
	until  time.Time
}

// remember keeps an answer that allows an origin. Any other answer ends the earlier one.
func (m *preflightMemory) remember(call crossOriginCall, status int, header http.Header, now time.Time) {
	// The request after the preflight does not repeat its list of headers.
	if request := call; request.headers != "" {
		request.headers = ""
		m.remember(request, status, header, now)
	}
	kept := make(http.Header)
	size := len(call.origin) + len(call.host) + len(call.path) + len(call.method) + len(call.headers)
	for name, values := range header {
		if name = http.CanonicalHeaderKey(name); name == "Vary" || strings.HasPrefix(name, "Access-Control-") {
			for _, value := range values {
				kept.Add(name, strings.Clone(value))
				size += len(name) + len(value)
			}
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.answers, call)
	if status/100 != 2 || kept.Get(allowOrigin) == "" || size > preflightBytesMax {
		return
	}
	if m.answers == nil || len(m.answers) == preflightsMax {
		m.answers = make(map[crossOriginCall]preflightAnswer)
	}
	// These can be parts of a request line, which would stay in memory with its whole query.
	call.host, call.path = strings.Clone(call.host), strings.Clone(call.path)
	m.answers[call] = preflightAnswer{header: kept, until: now.Add(preflightKept)}
}

// recall returns the headers of the answer to the preflight of a call, or nil. They are shared.
func (m *preflightMemory) recall(call crossOriginCall, now time.Time) http.Header {
	m.mu.Lock()
	defer m.mu.Unlock()
	if answer, ok := m.answers[call]; ok && now.Before(answer.until) {
		return answer.header
	}
	return nil
}

func replayPreflight(w http.ResponseWriter, remembered http.Header) {
	for name, values := range remembered {
		w.Header()[name] = slices.Clone(values)
	}
	w.WriteHeader(http.StatusNoContent)
}

// makeReadable lets a page read a refusal, as far as the application has allowed its call.
func makeReadable(header, remembered http.Header) {
	for _, name := range []string{allowOrigin, allowCredentials} {
		if value := remembered.Get(name); value != "" {
			setDefault(header, name, value)
		}
	}
	header.Add("Vary", "Origin")
	header.Add("Access-Control-Expose-Headers", exposedHeaders)
}
