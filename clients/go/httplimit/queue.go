package httplimit

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"time"
)

// readAheadBytesMax bounds the memory of a queued request.
const readAheadBytesMax = 64 << 10

// waitForTurn reports whether the caller is still there after the delay of a queue. It may replace
// the body of r.
func waitForTurn(r *http.Request, delay time.Duration) bool {
	if delay == 0 {
		return true
	}
	turn := time.Now().Add(delay)
	// In HTTP/1, the server notices a closed connection only once the body has been read.
	if r.ProtoMajor == 1 && 0 < r.ContentLength && r.ContentLength <= readAheadBytesMax && r.Header.Get("Expect") == "" {
		// A connection that fails ends the context, and a wrapper of the body repeats its error.
		ahead, _ := io.ReadAll(io.LimitReader(r.Body, readAheadBytesMax))
		r.Body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(bytes.NewReader(ahead), r.Body), r.Body}
	}
	return sleep(r.Context(), time.Until(turn))
}

// sleep reports whether the delay has passed before ctx ended.
func sleep(ctx context.Context, delay time.Duration) bool {
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
