package httplimit

import (
	"bufio"
	"io"
	"net"
	"net/http"
)

// A responseWriter calls onHeader once, just before the final header leaves. Only then is it known
// which headers the application sets itself.
//
// It has the optional methods of the server's writer. One that the wrapped writer lacks fails with
// [http.ErrNotSupported].
type responseWriter struct {
	http.ResponseWriter
	onHeader   func(status int)
	isFinished bool
}

func (w *responseWriter) finishHeader(status int) {
	if !w.isFinished {
		w.isFinished = true
		w.onHeader(status)
	}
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
	return w.ResponseWriter.Write(b)
}

func (w *responseWriter) WriteString(s string) (int, error) {
	w.finishHeader(http.StatusOK)
	return io.WriteString(w.ResponseWriter, s)
}

// ReadFrom lets the server send a file without copying it.
func (w *responseWriter) ReadFrom(r io.Reader) (int64, error) {
	w.finishHeader(http.StatusOK)
	if from, ok := w.ResponseWriter.(io.ReaderFrom); ok {
		return from.ReadFrom(r)
	}
	return io.Copy(w.ResponseWriter, r)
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
	// The application now writes its own response, and may still be reading the header map.
	w.isFinished = w.isFinished || err == nil
	return conn, buffers, err
}

// Unwrap gives an [http.ResponseController] the remaining methods.
func (w *responseWriter) Unwrap() http.ResponseWriter {
	return w.ResponseWriter
}
