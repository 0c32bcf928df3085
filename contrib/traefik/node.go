package rlnode

import (
	"errors"
	"log"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// connectionsMax bounds the frames in flight. Further requests wait for their turn, without a
	// time-out. That many connections fit in the backlog of the node's socket.
	connectionsMax = 512
	// timeout is far above the node's wait for its peers, because a flood can starve the node too.
	timeout = 3 * time.Second
	// A flooded Traefik may notice its time-out before a reply that came in time. It then reads once
	// more, for at most grace.
	grace = 100 * time.Millisecond
	// warningInterval keeps an outage visible in the log without flooding it.
	warningInterval = 10 * time.Second
)

var (
	errFrozen = errors.New("the node is frozen")

	// Traefik makes new middleware for each router and after each change of its routes, and never
	// says that the old one is unused. So all of them share the connections.
	nodes     = map[string]*node{}
	nodesLock sync.Mutex
)

// A node has the connections to one socket. Each carries one frame at a time, so a check that waits
// for the node's peers holds up no other.
type node struct {
	path string
	// places has an element for each frame in flight.
	places chan bool
	// list has the *headerList of the headers to send.
	list atomic.Value

	lock sync.Mutex
	// idle is the top of a stack, so a quiet Traefik keeps using one connection.
	idle *connection
	// isFrozen holds from a time-out until the node answers a probe or is gone.
	isFrozen bool
	// unanswered counts the frames since the last warning.
	unanswered int
	warnAt     time.Time
}

type connection struct {
	socket net.Conn
	buffer []byte
	next   *connection
}

func sharedNode(path string) *node {
	nodesLock.Lock()
	defer nodesLock.Unlock()
	if nodes[path] == nil {
		nodes[path] = &node{path: path, places: make(chan bool, connectionsMax)}
		nodes[path].list.Store(allHeaders)
	}
	return nodes[path]
}

// ask sends a record, and returns a reply that has an answer, or else why the node is silent.
func ask(n *node, record string) (string, error) {
	n.places <- true
	reply, err := exchange(n, encodeFrame(record), false)
	if err == nil && (reply[kindAt] != kindReply || reply[statusAt] != 0) {
		err = faultOf(reply)
	}
	if err != nil && err != errOtherHeaders {
		// The request that gets this place must find a frozen node marked.
		handleSilence(n, err)
	}
	<-n.places
	return reply, err
}

// exchange sends a frame at most once. Only a probe goes to a frozen node.
func exchange(n *node, frame []byte, isProbe bool) (string, error) {
	n.lock.Lock()
	if n.isFrozen && !isProbe {
		n.lock.Unlock()
		return "", errFrozen
	}
	c := n.idle
	if c == nil {
		n.lock.Unlock()
		return connect(n, frame)
	}
	n.idle = c.next
	n.lock.Unlock()
	// The socket is empty and holds any frame, so the write never waits.
	if _, err := c.socket.Write(frame); err != nil {
		// The node has closed this connection while it was idle, and has not got the frame.
		c.socket.Close()
		return exchange(n, frame, isProbe)
	}
	return receive(n, c)
}

// connect exchanges a frame on a new connection.
func connect(n *node, frame []byte) (string, error) {
	socket, err := net.Dial("unix", n.path)
	if err != nil {
		return "", err
	}
	if _, err := socket.Write(frame); err != nil {
		socket.Close()
		return "", err
	}
	return receive(n, &connection{socket: socket, buffer: make([]byte, replyBytesUsual)})
}

// receive waits for a reply, and then keeps or closes the connection.
func receive(n *node, c *connection) (string, error) {
	socket := c.socket
	socket.SetReadDeadline(time.Now().Add(timeout))
	size, err := socket.Read(c.buffer)
	reply := string(c.buffer[:size])
	if size < recordAt || reply[lengthAt:lengthAt+2] != encoded[size] {
		if reply, err = receiveRest(c, reply, err); err != nil {
			return "", err
		}
	}
	n.lock.Lock()
	c.next = n.idle
	n.idle = c
	n.lock.Unlock()
	return reply, nil
}

// receiveRest goes on after a read that has failed with err, or has not brought the whole reply.
func receiveRest(c *connection, reply string, err error) (string, error) {
	wait := timeout
	for len(reply) < recordAt || reply[lengthAt:lengthAt+2] != encoded[len(reply)&sizeMask] {
		if wait == timeout && isTimeout(err) {
			wait = grace
		} else if err != nil {
			c.socket.Close()
			return "", err
		}
		c.socket.SetReadDeadline(time.Now().Add(wait))
		size, fault := c.socket.Read(c.buffer)
		reply += string(c.buffer[:size])
		err = fault
	}
	return reply, nil
}

func handleSilence(n *node, cause error) {
	n.lock.Lock()
	defer n.lock.Unlock()
	if isTimeout(cause) && !n.isFrozen {
		n.isFrozen = true
		go probe(n)
	}
	n.unanswered++
	if now := time.Now(); !now.Before(n.warnAt) {
		log.Printf("rlnode: no answer from %s to %d checks and reports: %v", n.path, n.unanswered, cause)
		n.unanswered = 0
		n.warnAt = now.Add(warningInterval)
	}
}

// probe waits for a frozen node in place of the requests.
func probe(n *node) {
	for {
		_, err := exchange(n, encodeFrame(probeRecord), true)
		if !isTimeout(err) {
			break
		}
	}
	n.lock.Lock()
	n.isFrozen = false
	n.lock.Unlock()
}

func isTimeout(err error) bool {
	return errors.Is(err, os.ErrDeadlineExceeded)
}

// isShortage reports whether Traefik has lacked the descriptor or the memory for a connection.
func isShortage(err error) bool {
	failed, ok := errors.Unwrap(err).(*os.SyscallError)
	return ok && failed.Syscall == "socket"
}
