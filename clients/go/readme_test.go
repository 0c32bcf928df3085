package rlnode

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func readGuide(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestTheFirstExampleSaysThatNoNodeAnswers(t *testing.T) {
	code := regexp.MustCompile("(?s)<!--test:first-->\n```go\n(.*?)```").FindStringSubmatch(readGuide(t))[1]
	program := `package main
		import ("context"; "fmt"; "rlnode")
		func main() { if err := run(context.Background()); err != nil { panic(err) } }
		func run(ctx context.Context) error {` + code + `return nil }`
	file := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(file, []byte(program), 0o600); err != nil {
		t.Fatal(err)
	}
	command := exec.Command("go", "run", file)
	command.Env = append(os.Environ(), "CGO_ENABLED=0", "RLNODE_ADDR=unix:///nonexistent/rlnode.sock")
	output, err := command.CombinedOutput()
	if err != nil || !strings.Contains(string(output), "no node answered (") {
		t.Fatalf("%v: %s", err, output)
	}
}

func TestTheGuideOffersOnlyVersionsThatHaveATag(t *testing.T) {
	for _, version := range regexp.MustCompile(`v\d+\.\d+\.\d+`).FindAllString(readGuide(t), -1) {
		// A replaced module needs this placeholder.
		if version == "v0.0.0" {
			continue
		}
		tag := "refs/tags/clients/go/" + version
		if err := exec.Command("git", "rev-parse", "--verify", tag).Run(); err != nil {
			t.Errorf("%s: %v", tag, err)
		}
	}
}
