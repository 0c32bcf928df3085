package scripted

// GrantID is the id of every reservation.
const GrantID = "a reservation id"

// A Frame is a request or a hello that has arrived.
type Frame struct {
	Records []Record
	Size    int

	node   *Node
	number int
}

// A Record is one check, settlement, forwarded request or report. Op is its name in lower case, such as "commit".
type Record struct {
	Op, Key, Endpoint string
	Attributes        map[string]string
	Costs             map[string]uint64

	Mode                          byte
	ListID                        uint32 `json:"list_id"`
	Method, Target, Address, Host string
	KeyHeader                     string `json:"key_header"`
	Notes, Headers                [][2]string

	Token      string
	HTTPStatus int    `json:"http_status"`
	BodyBytes  int    `json:"body_bytes"`
	GRPCStatus string `json:"grpc_status"`
}

// An Answer has a Status, Settled, or the arguments of `decision` in frames.py.
type Answer struct {
	Status        byte     `json:"status,omitempty"`
	Settled       *Settled `json:"settled,omitempty"`
	Allowed       bool     `json:"allowed"`
	Reason        byte     `json:"reason"`
	Name          string   `json:"name"`
	Limit         uint64   `json:"limit"`
	Remaining     uint64   `json:"remaining"`
	ResetAtMillis uint64   `json:"reset_at_ms"`
	RetryAfter    uint64   `json:"retry_ns"`
	Delay         uint64   `json:"delay_ns"`
	Details       []string `json:"details"`
	DetailsCut    bool     `json:"details_cut"`
	Granted       []uint64 `json:"granted"`
	TTLMillis     uint32   `json:"ttl_ms,omitempty"`
	Headers       []string `json:"headers"`

	HTTPStatus int      `json:"http_status,omitempty"`
	Token      string   `json:"token,omitempty"`
	Statuses   []int    `json:"statuses,omitempty"`
	NeedsBytes bool     `json:"needs_bytes,omitempty"`
	Detail     string   `json:"detail,omitempty"`
	Lines      []string `json:"lines,omitempty"`
	ListID     uint32   `json:"list_id,omitempty"`
	Names      []string `json:"names,omitempty"`
}

// Settled answers a settlement. Unknown has a bit for each cost that no limit counts.
type Settled struct {
	Accepted bool `json:"accepted"`
	Unknown  byte `json:"unknown"`
}

// Accepted returns the answer to a settlement that has the outcome ok.
func Accepted() Answer { return Answer{Settled: &Settled{Accepted: true}} }

// Allow is a handler that allows every check.
func Allow(f *Frame) {
	f.ReplyEach(func(Record) Answer { return Answer{Allowed: true, Name: "per-key"} })
}

// Ignore is the handler of a silent node.
func Ignore(*Frame) {}

// Reply sends the given answers.
func (f *Frame) Reply(answers ...Answer) { f.order("reply", answers) }

// ReplyEach sends an answer for each record.
func (f *Frame) ReplyEach(decide func(Record) Answer) {
	answers := make([]Answer, len(f.Records))
	for i, record := range f.Records {
		answers[i] = decide(record)
	}
	f.Reply(answers...)
}

// Reject sends an error frame.
func (f *Frame) Reject(code byte) { f.order("reject", code) }

// Notice announces a wait.
func (f *Frame) Notice(micros uint32) { f.order("notice", micros) }

// HangUp closes the connection.
func (f *Frame) HangUp() { f.order("hang_up", nil) }

func (f *Frame) order(what string, with any) {
	f.node.send(fields{"frame": f.number, "do": what, "with": with})
}
