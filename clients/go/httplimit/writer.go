package httplimit

import (
	"bufio"
	"io"
	"net"
	"net/http"
)

// sniffBytes is how much of a body the server reads to detect its type.
const sniffBytes = 512

// A responseWriter adds the rate limit headers just before the final header leaves. Only then is it
// known which headers the application sets itself.
//
// It has the optional methods of the server's writer. One that the wrapped writer lacks fails with
// [http.ErrNotSupported].
type responseWriter struct {
	http.ResponseWriter
	lines string
	// onHeader, observer and reporter may be nil.
	onHeader   func(status int)
	observer   *observer
	reporter   *reporter
	isFinished bool
}

func (w *responseWriter) finishHeader(status int) {
	if w.isFinished {
		return
	}
	w.judgeHeader(status)
	addLimitHeaders(w.Header(), w.lines)
	if w.onHeader != nil {
		w.onHeader(status)
	}
}

func (w *responseWriter) judgeHeader(status int) {
	w.isFinished = true
	w.observer.handleHeader(status, w.Header())
	w.reporter.handleHeader(status, w.Header())
}

// track counts the bytes that write sends of the body.
func track[N int | int64](w *responseWriter, write func() (N, error)) (N, error) {
	isAwaited := w.observer.isAwaited()
	n, err := write()
	if isAwaited {
		w.observer.bytesLeft -= int64(n)
	}
	w.reporter.handleBody(int64(n))
	return n, err
}

func (w *responseWriter) WriteHeader(status int) {
	// Another header follows every informational one, except that of a protocol switch.
	if status >= http.StatusOK || status == http.StatusSwitchingProtocols {
		w.finishHeader(status)
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *responseWriter) Write(b []byte) (int, error) {
	w.finishHeader(http.StatusOK)
	return track(w, func() (int, error) { return w.ResponseWriter.Write(b) })
}

func (w *responseWriter) WriteString(s string) (int, error) {
	w.finishHeader(http.StatusOK)
	return track(w, func() (int, error) { return io.WriteString(w.ResponseWriter, s) })
}

// ReadFrom lets the server send a file without copying it.
func (w *responseWriter) ReadFrom(r io.Reader) (int64, error) {
	var first int64
	if !w.isFinished {
		// The handler can still choose a status after a reader that yields nothing.
		var err error
		first, err = io.Copy(struct{ io.Writer }{w}, io.LimitReader(r, sniffBytes))
		if err != nil || first < sniffBytes {
			return first, err
		}
	}
	rest, err := track(w, func() (int64, error) {
		if from, ok := w.ResponseWriter.(io.ReaderFrom); ok {
			return from.ReadFrom(r)
		}
		return io.Copy(w.ResponseWriter, r)
	})
	return first + rest, err
}

func (w *responseWriter) Flush() {
	// An [http.Flusher] cannot report an error.
	_ = w.FlushError()
}

func (w *responseWriter) FlushError() error {
	w.finishHeader(http.StatusOK)
	return http.NewResponseController(w.ResponseWriter).Flush()
}

func (w *responseWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffers, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err == nil && !w.isFinished {
		// The application now writes its own response, and may still be reading the header map.
		w.judgeHeader(http.StatusSwitchingProtocols)
	}
	return conn, buffers, err
}

// CloseNotify is deprecated in net/http, but gin's streams panic without it. If no wrapped writer has
// the method, the channel never receives.
func (w *responseWriter) CloseNotify() <-chan bool {
	for inner := w.ResponseWriter; ; {
		switch it := inner.(type) {
		case http.CloseNotifier:
			return it.CloseNotify()
		case interface{ Unwrap() http.ResponseWriter }:
			inner = it.Unwrap()
		default:
			return nil
		}
	}
}

// withPush returns w as an [http.Pusher] if the wrapped writer is one, which is so only in HTTP/2.
func (w *responseWriter) withPush() http.ResponseWriter {
	if pusher, ok := w.ResponseWriter.(http.Pusher); ok {
		return struct {
			*responseWriter
			http.Pusher
		}{w, pusher}
	}
	return w
}

// Unwrap gives an [http.ResponseController] the remaining methods.
func (w *responseWriter) Unwrap() http.ResponseWriter {
	return w.ResponseWriter
}
