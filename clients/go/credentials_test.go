package rlnode

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

func TestTheEnvironmentFillsEmptyCredentials(t *testing.T) {
	for _, name := range []string{"TOKEN", "TOKEN_FILE", "CA_FILE", "CERT_FILE", "KEY_FILE", "SERVER_NAME"} {
		t.Setenv("RLNODE_"+name, name)
	}
	want(t, Credentials{}.withEnvironment(),
		Credentials{"TOKEN", "TOKEN_FILE", "CA_FILE", "CERT_FILE", "KEY_FILE", "SERVER_NAME"})
	given := Credentials{"", "b", "c", "d", "e", "f"}
	want(t, given.withEnvironment(), given)
}

func TestPrintingHidesTheToken(t *testing.T) {
	var text strings.Builder
	credentials := Credentials{Token: "the-secret"}
	client, err := NewWithCredentials(Options{Addresses: []string{"tcp://edge.test:1"}}, credentials)
	wantError(t, err, nil)
	defer client.Close()
	fmt.Fprintf(&text, "%v %+[1]v %#[1]v %+v", credentials, client)
	slog.New(slog.NewJSONHandler(&text, nil)).Info("start", "credentials", credentials)
	want(t, strings.Contains(text.String(), "(hidden)"), true)
	want(t, strings.Contains(text.String(), credentials.Token), false)
}
