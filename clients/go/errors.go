package rlnode

import (
	"errors"
	"fmt"
)

// Test for these errors with [errors.Is]. Except after ErrUnanswered, the call has spent nothing.
var (
	// ErrInvalid means that an argument breaks a bound of the protocol. The client sent nothing.
	ErrInvalid = errors.New("rlnode: invalid request")
	// ErrTooLarge is the kind of ErrInvalid for a request that exceeds a frame.
	ErrTooLarge = fmt.Errorf("%w: it exceeds a frame", ErrInvalid)
	// ErrRejected means that the node rejected the request or its frame.
	ErrRejected = errors.New("rlnode: the node rejected the request")
	// ErrCredential means that no node answered, and that one refused the client's [Credentials] or
	// showed a certificate that the client does not trust.
	ErrCredential = errors.New("rlnode: a credential was refused")
	// ErrBusy means that the client has 65,536 calls in progress.
	ErrBusy = errors.New("rlnode: too many calls are in flight; use batches or slow down")
	// ErrClosed means that [Client.Close] was called.
	ErrClosed = errors.New("rlnode: the client is closed")
	// ErrUnanswered means that no node answered a commit, release or renewal. A node may have
	// applied it, and it is safe to send it again.
	ErrUnanswered = errors.New("rlnode: no node answered the settlement")
)

// invalid builds an [ErrInvalid]. Callers concatenate their message, because an argument of fmt
// would move the slices of every [Request] to the heap.
func invalid(message string) error {
	return fmt.Errorf("%w: %s", ErrInvalid, message)
}

var statusMeanings = map[byte]string{
	1: "the operation is not supported",
	2: "the check has unknown flags",
	3: "the key is empty",
	4: "the key is too long",
	5: "the endpoint is too long",
	6: "an attribute is invalid",
	7: "a unit is invalid",
	9: "the listener does not allow the operation; a refund needs the right `refund`, " +
		"and `rlnode status` says how to give it",
	10: "the fields of the reservation are missing or invalid",
	11: "the fields of the forwarded request are invalid",
	12: "the node needs other headers",
}

// refusalMeanings has the error codes with which a node refuses a hello.
var refusalMeanings = map[uint16]string{
	8:  "requires a credential; give a token or a client certificate",
	9:  "does not accept the token or the certificate's name; compare them with its `[[caller]]` tables",
	10: "does not give this caller the right `check`; add it to the caller's `rights`",
}

func statusError(status byte) error {
	meaning, ok := statusMeanings[status]
	if !ok {
		meaning = "this client does not know that status"
	}
	return fmt.Errorf("%w with status %d: %s", ErrRejected, status, meaning)
}

// A frameError is an error frame. The node decided no record of the request.
type frameError struct {
	code                   uint16
	versionMin, versionMax byte
}

func (e frameError) Error() string {
	return fmt.Sprintf("%v with error %d; it supports frame versions %d to %d",
		ErrRejected, e.code, e.versionMin, e.versionMax)
}

func (frameError) Unwrap() error { return ErrRejected }
