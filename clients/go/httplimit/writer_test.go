package httplimit

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/textproto"
	"strings"
	"testing"
	"time"
)

// fetch sends a request through a real server, whose writer has all optional methods.
func fetch(t *testing.T, ctx context.Context, handler http.HandlerFunc) *http.Response {
	t.Helper()
	server := httptest.NewServer(start(t, Options{}, always(allowed)).limit(handler))
	t.Cleanup(server.Close)
	r, _ := http.NewRequestWithContext(ctx, "GET", server.URL, nil)
	response, err := server.Client().Do(r)
	want(t, err, nil)
	t.Cleanup(func() { response.Body.Close() })
	return response
}

func TestEveryWayToRespondGetsTheHeadersOnce(t *testing.T) {
	for name, respond := range map[string]func(http.ResponseWriter){
		"nothing":     func(http.ResponseWriter) {},
		"WriteHeader": func(w http.ResponseWriter) { w.WriteHeader(404) },
		"Write":       func(w http.ResponseWriter) { w.Write([]byte("a")) },
		"WriteString": func(w http.ResponseWriter) { io.WriteString(w, "a") },
		"ReadFrom":    func(w http.ResponseWriter) { w.(io.ReaderFrom).ReadFrom(strings.NewReader("a")) },
		"Flush":       func(w http.ResponseWriter) { w.(http.Flusher).Flush() },
		"switch":      func(w http.ResponseWriter) { w.WriteHeader(http.StatusSwitchingProtocols) },
	} {
		t.Run(name, func(t *testing.T) {
			response := fetch(t, context.Background(), func(w http.ResponseWriter, _ *http.Request) { respond(w) })
			want(t, len(response.Header.Values("RateLimit")), 1)
		})
	}
}

func TestTheApplicationsOwnHeadersStay(t *testing.T) {
	var hints textproto.MIMEHeader
	ctx := httptrace.WithClientTrace(context.Background(), &httptrace.ClientTrace{
		Got1xxResponse: func(_ int, header textproto.MIMEHeader) error {
			hints = header
			return nil
		},
	})
	response := fetch(t, ctx, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Link", "</a.css>")
		w.WriteHeader(http.StatusEarlyHints)
		w.Header()["X-RateLimit-Remaining"] = []string{"4999"}
		w.Header().Set("RateLimit", `"upstream";r=1`)
	})
	want(t, hints, textproto.MIMEHeader{"Link": {"</a.css>"}})
	want(t, response.Header.Values("X-RateLimit-Remaining"), []string{"4999"})
	want(t, response.Header.Get("X-RateLimit-Limit")+response.Header.Get("X-RateLimit-Reset"), "")
	want(t, response.Header.Values("RateLimit"), []string{`"upstream";r=1`, `"per-key";r=99;t=1`})
}

func TestAHeaderOfTheApplicationKeepsOutOnlyItsFamily(t *testing.T) {
	answer := allowed
	answer.Lines = []string{"ratelimit-limit", "100", "x-ratelimit-limit", "100"}
	s := start(t, Options{}, always(answer))
	s.handler = func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("RateLimit-Reset", "1") }
	want(t, s.serve(request("GET", "/")).Header(), http.Header{"Ratelimit-Reset": {"1"}, "X-Ratelimit-Limit": {"100"}})
}

func TestAResponseControllerReachesTheServer(t *testing.T) {
	proceed, result := make(chan struct{}), make(chan error, 1)
	fetch(t, context.Background(), func(w http.ResponseWriter, _ *http.Request) {
		controller := http.NewResponseController(w)
		result <- errors.Join(controller.SetWriteDeadline(time.Time{}), controller.Flush())
		<-proceed
	})
	close(proceed)
	want(t, <-result, nil)
}

func TestAHandlerCanHijackIfTheServerCan(t *testing.T) {
	response := fetch(t, context.Background(), func(w http.ResponseWriter, _ *http.Request) {
		conn, _, _ := w.(http.Hijacker).Hijack()
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 418 Teapot\r\n\r\n")
	})
	want(t, response.StatusCode, 418)

	_, _, err := (&responseWriter{ResponseWriter: httptest.NewRecorder()}).Hijack()
	want(t, errors.Is(err, http.ErrNotSupported), true)
}

// gin's streams panicked, because the writer lacked CloseNotify.
func TestAHandlerIsNotifiedOfAClose(t *testing.T) {
	closed := make(chan bool, 1)
	fetch(t, context.Background(), func(w http.ResponseWriter, _ *http.Request) {
		w.(http.Flusher).Flush()
		closed <- <-w.(http.CloseNotifier).CloseNotify()
	}).Body.Close()
	want(t, <-closed, true)
}

func TestAHandlerCanPushOnlyIfTheServerCan(t *testing.T) {
	type pushingWriter struct {
		http.ResponseWriter
		http.Pusher
	}
	for inner, canPush := range map[http.ResponseWriter]bool{httptest.NewRecorder(): false, pushingWriter{}: true} {
		_, isPusher := (&responseWriter{ResponseWriter: inner}).withPush().(http.Pusher)
		want(t, isPusher, canPush)
	}
}

// The handler parsed a copy of the request, so the server left the temporary files of each upload.
func TestTheServerSeesAParsedUpload(t *testing.T) {
	s := start(t, Options{}, always(allowed))
	s.handler = func(_ http.ResponseWriter, r *http.Request) { want(t, r.ParseMultipartForm(1024), nil) }
	r := request("POST", "/", "Content-Type", "multipart/form-data; boundary=b")
	r.Body = io.NopCloser(strings.NewReader("--b\r\nContent-Disposition: form-data; name=a; filename=a\r\n\r\na\r\n--b--"))
	s.serve(r)
	want(t, len(r.MultipartForm.File), 1)
}
