// Package scripted lets tests steer the scripted node of clients/conformance, whose README lists
// the messages.
package scripted

import (
	"bufio"
	"encoding/json"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// A Node passes each request to its handler, one at a time.
type Node struct {
	// Address is spelt as a client takes it.
	Address string
	// Closes counts the connections that have ended.
	Closes atomic.Int32

	remote *net.UnixConn
	mu     sync.Mutex
	frames []*Frame
}

// Start runs a node until the end of the test. Without a handler, the node allows everything by
// itself and reports nothing.
func Start(t testing.TB, transport string, handle func(*Frame)) *Node {
	if handle == nil {
		return StartScript(t, transport, "allow")
	}
	return start(t, fields{"transport": transport}, func(hello *Frame) { hello.order("welcome", nil) }, handle)
}

// StartScript runs a node that answers by itself, however busy this process is. It reports nothing.
func StartScript(t testing.TB, transport, script string) *Node {
	return start(t, fields{"transport": transport, "script": script}, nil, nil)
}

// StartGreeting runs a node on TCP that leaves each hello to greet.
func StartGreeting(t testing.TB, greet func(*Frame)) *Node {
	return start(t, fields{"transport": "tcp"}, greet, Allow)
}

func start(t testing.TB, settings fields, greet, handle func(*Frame)) *Node {
	n := &Node{remote: must(net.DialUnix("unix", nil, &net.UnixAddr{Name: remotePath()}))}
	n.send(settings)
	reports := json.NewDecoder(n.remote)
	if err := reports.Decode(n); err != nil {
		t.Fatal(err)
	}
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		n.serve(reports, greet, handle)
	}()
	t.Cleanup(func() {
		n.remote.CloseWrite()
		<-stopped
		n.remote.Close()
	})
	return n
}

// Frames returns the requests that have arrived.
func (n *Node) Frames() []*Frame {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.frames)
}

// Records returns the records of those requests.
func (n *Node) Records() (records []Record) {
	for _, frame := range n.Frames() {
		records = append(records, frame.Records...)
	}
	return records
}

func (n *Node) serve(reports *json.Decoder, greet, handle func(*Frame)) {
	for {
		var report struct {
			Event       string
			Frame, Size int
			Records     []Record
		}
		if reports.Decode(&report) != nil {
			return
		}
		frame := &Frame{Records: report.Records, Size: report.Size, node: n, number: report.Frame}
		switch report.Event {
		case "hello":
			greet(frame)
		case "request":
			n.mu.Lock()
			n.frames = append(n.frames, frame)
			n.mu.Unlock()
			handle(frame)
		case "close":
			n.Closes.Add(1)
		}
	}
}

type fields = map[string]any

// send drops a message that comes after the end of the test.
func (n *Node) send(message fields) {
	n.remote.Write(append(must(json.Marshal(message)), '\n'))
}

// remotePath starts the program that runs all nodes of this process.
var remotePath = sync.OnceValue(func() string {
	_, source, _, _ := runtime.Caller(0)
	program := exec.Command("python3", "-B", filepath.Join(source, "../../../../conformance/remote.py"))
	program.Stderr = os.Stderr
	// The program ends with its input, which Wait keeps open until this process ends.
	must(program.StdinPipe())
	output := bufio.NewReader(must(program.StdoutPipe()))
	if err := program.Start(); err != nil {
		panic(err)
	}
	go program.Wait()
	return strings.TrimSpace(must(output.ReadString('\n')))
})

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
