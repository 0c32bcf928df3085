package rlnode

// A Request asks a node to admit a cost. Its strings may hold any bytes.
type Request struct {
	// Key is the identity of the caller. It must not be empty.
	Key string
	// Endpoint is the thing that the caller calls, such as "POST /search". The node does not
	// normalise it; see [Normalise].
	Endpoint string
	// Attributes are up to 16 further values, with distinct names.
	Attributes []Attribute
	// Costs are the amounts of up to 4 distinct units. Unless they name it, the unit "requests"
	// costs 1. Any other unit costs 0.
	Costs []Cost
	// Details asks the node to fill [Answer.Details].
	Details bool
	// Headers asks the node to fill [Answer.Headers].
	Headers bool
}

// An Attribute is a value that limits can match, or use in their keys.
type Attribute struct {
	// Name has 1 to 64 bytes.
	Name  string
	Value string
}

// A Cost is an amount of one unit.
type Cost struct {
	// Unit has up to 64 bytes. The empty unit means "requests".
	Unit string
	// Amount must not be negative.
	Amount int64
}

// An Op is what a node does with the cost of a [Call].
type Op uint8

// Each operation means the same as the method of [Client] with its name.
const (
	OpCheck Op = iota
	OpPeek
	OpDebit
	OpRefund
)

const unitRequests = "requests"

// unitName resolves the empty unit.
func unitName(unit string) string {
	if unit == "" {
		return unitRequests
	}
	return unit
}

// amountOf returns the amount of a unit, and whether costs names that unit.
func amountOf(costs []Cost, unit string) (int64, bool) {
	for _, cost := range costs {
		if unitName(cost.Unit) == unitName(unit) {
			return cost.Amount, true
		}
	}
	return 0, false
}
