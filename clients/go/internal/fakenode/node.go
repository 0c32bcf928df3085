// Package fakenode is a node for tests. It listens on a real socket, and a test decides what it
// does with each frame. It shares no code with the client, so their mistakes cannot cancel out.
package fakenode

import (
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
)

// Networks are the transports, as package net names them.
var Networks = []string{"udp", "unix", "unixpacket", "tcp"}

const frameBytesMax = 65_507

// A Node passes each request frame to its handler, in the order of its connection.
type Node struct {
	// Address is spelt as a client takes it.
	Address string

	handle  func(*Frame)
	running sync.WaitGroup

	mu        sync.Mutex
	frames    []*Frame
	hellos    []*Hello
	sockets   []io.Closer
	isStopped bool
}

// Start runs a node until the end of the test.
func Start(t testing.TB, network string, handle func(*Frame)) *Node {
	t.Helper()
	if network == "tcp" {
		return TCP{}.Start(t, handle)
	}
	if network == "udp" {
		return StartAt(t, network, "127.0.0.1:0", handle)
	}
	return StartAt(t, network, SocketPath(t, network), handle)
}

// SocketPath returns a free path. That of [testing.T.TempDir] can be too long for a socket.
func SocketPath(t testing.TB, network string) string {
	t.Helper()
	folder, err := os.MkdirTemp("", "rlnode")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(folder) })
	if network == "unixpacket" {
		return filepath.Join(folder, "node.seq")
	}
	return filepath.Join(folder, "node.sock")
}

// StartAt is like [Start], with a given address.
func StartAt(t testing.TB, network, address string, handle func(*Frame)) *Node {
	t.Helper()
	n := &Node{Address: address, handle: handle}
	t.Cleanup(n.Stop)
	if network == "udp" {
		conn, err := net.ListenPacket(network, address)
		if err != nil {
			t.Fatal(err)
		}
		n.Address = conn.LocalAddr().String()
		n.serve(conn, func() { n.readDatagrams(conn) })
		return n
	}
	listener, err := net.Listen(network, address)
	if err != nil {
		t.Fatal(err)
	}
	n.accept(listener, func(conn net.Conn) { n.readConnection(conn, network == "unix") })
	return n
}

func (n *Node) accept(listener net.Listener, read func(net.Conn)) {
	n.serve(listener, func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			n.serve(conn, func() { read(conn) })
		}
	})
}

// Frames returns the frames that have arrived.
func (n *Node) Frames() []*Frame {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.frames)
}

// Records returns the records of the frames that have arrived.
func (n *Node) Records() []Record {
	var records []Record
	for _, frame := range n.Frames() {
		records = append(records, frame.Records...)
	}
	return records
}

// Stop closes every socket, and waits for the handlers.
func (n *Node) Stop() {
	n.mu.Lock()
	n.isStopped = true
	for _, socket := range n.sockets {
		socket.Close()
	}
	n.mu.Unlock()
	n.running.Wait()
}

func (n *Node) serve(socket io.Closer, run func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.isStopped {
		socket.Close()
		return
	}
	n.sockets = append(n.sockets, socket)
	n.running.Add(1)
	go func() {
		defer n.running.Done()
		run()
	}()
}

func (n *Node) readDatagrams(conn net.PacketConn) {
	buffer := make([]byte, frameBytesMax)
	for {
		size, sender, err := conn.ReadFrom(buffer)
		if err != nil {
			return
		}
		frame := parseFrame(buffer[:size])
		frame.Send = func(b []byte) { conn.WriteTo(b, sender) }
		n.receive(frame)
	}
}

func (n *Node) readConnection(conn net.Conn, isStream bool) {
	buffer := make([]byte, frameBytesMax)
	for {
		size, err := readFrame(conn, buffer, isStream)
		if err != nil {
			return
		}
		frame := parseFrame(buffer[:size])
		frame.Send = func(b []byte) { conn.Write(b) }
		frame.HangUp = func() { conn.Close() }
		n.receive(frame)
	}
}

func readFrame(conn net.Conn, buffer []byte, isStream bool) (int, error) {
	if !isStream {
		return conn.Read(buffer)
	}
	if _, err := io.ReadFull(conn, buffer[:20]); err != nil {
		return 0, err
	}
	size := int(le.Uint32(buffer[4:]))
	_, err := io.ReadFull(conn, buffer[20:size])
	return size, err
}

func (n *Node) receive(frame *Frame) {
	n.mu.Lock()
	n.frames = append(n.frames, frame)
	n.mu.Unlock()
	n.handle(frame)
}
