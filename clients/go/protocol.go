package rlnode

import (
	"encoding/binary"
	"time"
)

// This file has the numbers of docs/reference/protocol.md.

var le = binary.LittleEndian

const (
	magic   = "RL"
	version = 1

	kindRequest = 1
	kindReply   = 2
	kindError   = 3
	kindNotice  = 4
	kindHello   = 5
	kindWelcome = 6
	kindGoaway  = 7

	wireCheck   = 1 // The other values of Op follow in their order.
	wireReserve = 5
	wireCommit  = 6
	wireRelease = 7
	wireRenew   = 8
	wireReport  = 10
	wireForward = 11

	modeCheck   = 0
	modeReserve = 2
	modePeek    = 3

	flagAllowed     = 1 << 0
	flagDetailsCut  = 1 << 1 // in an answer
	flagShadow      = 1 << 1 // in a detail
	flagGrant       = 1 << 2
	flagSettled     = 1 << 3
	flagCountsBytes = 1 << 5
	flagHidesQuota  = 1 << 6
	flagForwarded   = 1 << 7

	extraHeaders = 'H'
	trailerMagic = "WAIT"
	// waitDefault selects the node's default in a record, and a notice in the trailer.
	waitDefault = 0xffff_ffff

	errorTooShort   = 6
	errorOverloaded = 7

	statusUnsupported  = 1
	statusStarting     = 8
	statusOtherHeaders = 12
)

// The sizes of the fixed parts.
const (
	headerBytes    = 20
	errorBytes     = 24
	noticeBytes    = 24
	trailerBytes   = 8
	checkBytes     = 14
	attributeBytes = 3
	costBytes      = 9
	termsBytes     = 5
	amountBytes    = 8
	answerBytes    = 64
	detailBytes    = 48
	grantBytes     = 21
	settledBytes   = 5
	forwardedBytes = 16
)

// The bounds of the protocol.
const (
	frameBytesMax   = 65_507
	recordBytesMax  = frameBytesMax - headerBytes
	recordsMax      = 256
	attributesMax   = 16
	costsMax        = 4
	nameBytesMax    = 64
	tokenBytesMax   = 256
	answerBytesMax  = 193
	grantBytesMax   = grantBytes + costsMax*amountBytes
	headersBytesMax = 644
	noticeWaitMax   = time.Second
)

// These tables are in the order of the protocol's codes.
var (
	reasons = []Reason{
		ReasonOK, ReasonLimit, ReasonShare, ReasonIsolated,
		ReasonDeny, ReasonBanned, ReasonUnmatched, ReasonFull,
	}
	freshnesses = []Freshness{
		FreshnessSynced, FreshnessStale, FreshnessSplit, FreshnessStarting, FreshnessAlone,
	}
	outcomes = []Outcome{
		OutcomeOK, OutcomePending, OutcomeLate, OutcomeRepeated, OutcomeExpired, OutcomeUnknown,
	}
)

// fromCode returns the empty value for the code of a newer node.
func fromCode[T ~string](table []T, code byte) T {
	if int(code) >= len(table) {
		return ""
	}
	return table[code]
}
