package httplimit

import (
	"bytes"
	"cmp"
	"maps"
	"net/http"
	"runtime/debug"
)

// A draft collects a refusal before any of it leaves, so that a panic cannot leave half a response.
type draft struct {
	header http.Header
	status int
	body   bytes.Buffer
}

// ownDenial returns the application's response to a denial, or nil if its function panics. Only a
// function that returns changes header.
func (m *middleware) ownDenial(header http.Header, r *http.Request, usual refusal) *draft {
	defer func() {
		if cause := recover(); cause != nil {
			m.options.Logger.ErrorContext(r.Context(), "rlnode: the function of OnDenied panicked",
				"panic", cause, "stack", string(debug.Stack()))
		}
	}()
	d := &draft{header: header.Clone()}
	m.onDenied(d, r, withHeaderValues(*usual.answer, usual.lines))
	d.WriteHeader(usual.status)
	clear(header)
	maps.Copy(header, d.header)
	return d
}

func (d *draft) Header() http.Header { return d.header }

func (d *draft) Write(b []byte) (int, error) { return d.body.Write(b) }

func (d *draft) WriteHeader(status int) {
	if status >= http.StatusOK {
		d.status = cmp.Or(d.status, status)
	}
}
