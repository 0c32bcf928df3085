package forward

import "testing"

type only string

func (o only) Contains(name string) bool { return name == string(o) }

func TestTheSpellingsOfACredentialShareALocalBucket(t *testing.T) {
	for _, c := range [][3]string{
		{"authorization", "bEARER  a,x", "a"},
		{"authorization", `Token token="a"`, "a"},
		{"x-api-key", "Token Labs", "Token Labs"},
	} {
		if got := (&Request{KeyHeader: c[0], LocalKey: c[1]}).BareKey(); got != c[2] {
			t.Errorf("%q has the key %q", c[1], got)
		}
	}
}

func TestOnlyAChangeOfAListedHeaderMakesAnotherRequest(t *testing.T) {
	for name, isSame := range map[string]bool{"X-Request-Id": true, "X-User": false} {
		r := &Request{Header: map[string][]string{"X-User": {"claimed"}}}
		r.KeepRead(only("X-User"))
		r.Header[name] = []string{"ann"}
		if r.HasHeadersOf(r) != isSame {
			t.Errorf("a change of %s is misjudged", name)
		}
	}
}
