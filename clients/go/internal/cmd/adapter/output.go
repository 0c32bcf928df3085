package main

import (
	"cmp"
	"errors"
	"time"

	"rlnode"
)

type result map[string]any

func errorResult(err error) result {
	kind := "other"
	switch {
	case errors.Is(err, rlnode.ErrCredential):
		kind = "credential"
	case errors.Is(err, rlnode.ErrInvalid):
		kind = "invalid"
	case errors.Is(err, rlnode.ErrRejected):
		kind = "rejected"
	}
	return result{"error": kind, "message": err.Error()}
}

func answerResult(a rlnode.Answer, err error) result {
	if err != nil {
		return errorResult(err)
	}
	details := []string{}
	for _, detail := range a.Details {
		details = append(details, detail.LimitName)
	}
	retryAfterMillis := int64((a.RetryAfter + time.Millisecond - 1) / time.Millisecond)
	return result{
		"allowed":        a.Allowed,
		"silence":        nullIf(a.Silence == "", a.Silence),
		"limit_name":     a.LimitName,
		"limit":          nullIf(a.Limit == rlnode.Unlimited, a.Limit),
		"remaining":      nullIf(a.Remaining == rlnode.Unlimited, a.Remaining),
		"retry_after_ms": nullIf(a.RetryAfter == rlnode.Never, retryAfterMillis),
		"reason":         nullIf(a.Reason == "", a.Reason),
		"details":        details,
	}
}

func reservationResult(r *rlnode.Reservation, err error) result {
	if err != nil {
		return errorResult(err)
	}
	granted := make(map[string]int64)
	for _, cost := range r.Granted {
		granted[cmp.Or(cost.Unit, "requests")] = cost.Amount
	}
	fields := answerResult(r.Answer, nil)
	fields["id"] = nullIf(r.ID.IsZero(), r.ID)
	fields["granted"] = granted
	fields["ttl_ms"] = nullIf(r.TTL == 0, r.TTL.Milliseconds())
	return fields
}

// settledResult has no outcome if no node answered.
func settledResult(s rlnode.Settled, err error) result {
	if err != nil && !errors.Is(err, rlnode.ErrUnanswered) {
		return errorResult(err)
	}
	return result{
		"accepted":      s.Accepted,
		"outcome":       nullIf(err != nil, s.Outcome),
		"unknown_units": s.UnknownUnits,
		"ttl_ms":        nullIf(s.TTL == 0, s.TTL.Milliseconds()),
	}
}

func nullIf(isNull bool, value any) any {
	if isNull {
		return nil
	}
	return value
}
