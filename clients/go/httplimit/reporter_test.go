package httplimit

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestAResponseIsReportedAsTheAnswerAsks(t *testing.T) {
	// Each key has a method and the steps of a handler. Each report has a status, bytes and grpc-status.
	for script, reports := range map[string]string{
		"GET":                 "",
		"GET 103 401":         "[401 0 ]",
		"GET leave 401":       "[401 0 ]",
		"GET 401 write copy":  "[401 0 ][401 2000 ]",
		"HEAD 401 write":      "[401 0 ]",
		"GET grpc 200":        "[200 0 16]",
		"GET panic":           "[500 0 ]",
		"GET copy copy panic": "[200 2000 ]",
	} {
		t.Run(script, func(t *testing.T) {
			answer := allowed
			answer.Token, answer.Statuses, answer.NeedsBytes = "token", []int{401, 500}, true
			s := start(t, Options{}, always(answer))
			ctx, leave := context.WithCancel(context.Background())
			defer leave()
			steps := strings.Fields(script)
			s.handler = func(w http.ResponseWriter, _ *http.Request) {
				for _, step := range steps[1:] {
					act(w, step, leave)
				}
			}
			defer func() {
				want(t, recover() != nil, strings.HasSuffix(script, "panic"))
				got := ""
				for _, record := range s.recordsOf("report") {
					want(t, record.Token, "token")
					got += fmt.Sprint([]any{record.HTTPStatus, record.BodyBytes, record.GRPCStatus})
				}
				want(t, got, reports)
			}()
			s.serve(request(steps[0], "/").WithContext(ctx))
		})
	}
}
