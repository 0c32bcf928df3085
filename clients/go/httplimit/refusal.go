package httplimit

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"rlnode"
	"rlnode/internal/forward"
)

const (
	quotaExceededType  = "https://iana.org/assignments/http-problem-types#quota-exceeded"
	quotaExceededTitle = "Request cannot be satisfied as assigned quota has been exceeded"
)

// A refusal is a response in place of the application's.
type refusal struct {
	status int
	detail string
	// answer is nil unless the node or the policy has denied the request.
	answer *rlnode.Answer
	// isByLimit says that the node or a local limit has denied it.
	isByLimit bool
	lines     string
}

// A problem is the body of a refusal (RFC 9457). That of a denial equals the node's own.
type problem struct {
	Type   string `json:"type"`
	Title  string `json:"title"`
	Status int    `json:"status"`
	Detail string `json:"detail"`
	*denialFields
}

// denialFields has nil for a null.
type denialFields struct {
	ViolatedPolicies []string       `json:"violated-policies"`
	LimitName        string         `json:"limit_name"`
	Limit            *uint64        `json:"limit"`
	Remaining        *uint64        `json:"remaining"`
	ResetAfterMillis *int64         `json:"reset_after_ms"`
	RetryAfterMillis *int64         `json:"retry_after_ms"`
	Reason           *rlnode.Reason `json:"reason"`
}

// refuse answers a request without running the application.
func (m *middleware) refuse(w http.ResponseWriter, r *http.Request, response refusal) {
	call, isPreflight := crossOriginCallOf(r)
	remembered := m.preflights.recall(call, time.Now())
	if remembered != nil && isPreflight {
		replayPreflight(w, remembered)
		return
	}
	header := w.Header()
	status, body := m.compose(header, r, response)
	if remembered != nil {
		makeReadable(header, remembered)
	}
	setDefault(header, "Cache-Control", "no-store")
	if answer := response.answer; answer != nil {
		addLimitHeaders(header, response.lines)
		if wait := answer.RetryAfter; wait != rlnode.Never {
			setDefault(header, "Retry-After", strconv.FormatInt(max(roundUp(wait, time.Second), 1), 10))
		}
	}
	w.WriteHeader(status)
	// A caller that has hung up needs no body.
	_, _ = w.Write(body)
}

// compose returns the application's own denial or else a problem, and sets the headers of that body.
func (m *middleware) compose(header http.Header, r *http.Request, response refusal) (status int, body []byte) {
	// An outer handler has meant these for the application's response.
	header.Del("Cache-Control")
	header.Del("Retry-After")
	if m.onDenied != nil && response.isByLimit {
		if own := m.ownDenial(header, r, response); own != nil {
			return own.status, own.body.Bytes()
		}
	}
	// Marshal cannot fail for these types.
	body, _ = json.Marshal(response.problem())
	header.Set("Content-Type", "application/problem+json")
	header.Set("Content-Length", strconv.Itoa(len(body)))
	return response.status, body
}

// refuseError answers a request whose check has no answer.
func (m *middleware) refuseError(w http.ResponseWriter, r *http.Request, err error) {
	if errors.Is(err, rlnode.ErrTooLarge) {
		m.refuse(w, r, refusal{status: http.StatusRequestHeaderFieldsTooLarge, detail: err.Error()})
		return
	}
	m.options.Logger.ErrorContext(r.Context(), "rlnode: a check failed", "error", err)
	m.refuse(w, r, refusal{status: http.StatusInternalServerError, detail: "the rate limiter rejected the check"})
}

func denial(answer *rlnode.Answer, reply *forward.Reply) refusal {
	if answer.Silence != "" && answer.LimitName != rlnode.LocalLimitName {
		return refusal{status: http.StatusServiceUnavailable, detail: "the rate limiter does not answer", answer: answer}
	}
	by, advice := "", "no wait helps"
	if answer.LimitName != "" {
		by = " by `" + answer.LimitName + "`"
	}
	if answer.RetryAfter != rlnode.Never {
		advice = fmt.Sprintf("it would pass in %d ms", roundUp(answer.RetryAfter, time.Millisecond))
	}
	detail := fmt.Sprintf("denied%s (%s); %s", by, cmp.Or(answer.Reason, "unknown"), advice)
	status := reply.Status
	// A local limit has no status, and the node allows a request whose turn in a queue never comes.
	if status < http.StatusBadRequest || answer.Allowed {
		status = http.StatusTooManyRequests
	}
	return refusal{status: status, detail: detail, answer: answer, isByLimit: true, lines: reply.Lines}
}

func (r refusal) problem() problem {
	p := problem{Type: "about:blank", Title: http.StatusText(r.status), Status: r.status, Detail: r.detail}
	if !r.isByLimit {
		return p
	}
	a := r.answer
	switch a.Reason {
	case rlnode.ReasonLimit, rlnode.ReasonShare, rlnode.ReasonIsolated, rlnode.ReasonFull:
		p.Type, p.Title = quotaExceededType, quotaExceededTitle
	default:
		p.Title = "Request is denied"
	}
	p.denialFields = &denialFields{
		ViolatedPolicies: []string{},
		LimitName:        a.LimitName,
		Limit:            nullIf(a.Limit == rlnode.Unlimited, a.Limit),
		Remaining:        nullIf(a.Remaining == rlnode.Unlimited, a.Remaining),
		ResetAfterMillis: nullIf(a.ResetAfter == rlnode.Never, roundUp(a.ResetAfter, time.Millisecond)),
		RetryAfterMillis: nullIf(a.RetryAfter == rlnode.Never, roundUp(a.RetryAfter, time.Millisecond)),
		Reason:           nullIf(a.Reason == "", a.Reason),
	}
	for _, detail := range a.Details {
		if !detail.Allowed && !detail.Shadow {
			p.ViolatedPolicies = append(p.ViolatedPolicies, detail.LimitName)
		}
	}
	return p
}

func nullIf[T any](isNull bool, value T) *T {
	if isNull {
		return nil
	}
	return &value
}

// roundUp returns a wait in whole units, so that the stated wait is long enough.
func roundUp(wait, unit time.Duration) int64 {
	return int64(wait/unit + min(wait%unit, 1))
}
