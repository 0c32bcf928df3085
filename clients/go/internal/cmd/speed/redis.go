package main

import (
	"bufio"
	"fmt"
	"net"
	"strconv"
	"time"
)

// A redis is a connection that runs the token bucket script. The module has no dependencies, so this
// stands in for a Redis library, which would do at least as much.
type redis struct {
	stream *bufio.ReadWriter
	digest string
}

func dialRedis(network, address, script string) (*redis, error) {
	socket, err := net.Dial(network, address)
	if err != nil {
		return nil, err
	}
	r := &redis{stream: bufio.NewReadWriter(bufio.NewReader(socket), bufio.NewWriter(socket))}
	r.write("SCRIPT", "LOAD", script)
	if err := r.stream.Flush(); err != nil {
		return nil, err
	}
	_, err = fmt.Fscanf(r.stream, "$40\n%s\n", &r.digest)
	return r, err
}

// spend sends a pipeline, and returns the units that its last key has left. A denial is an error.
func (r *redis) spend(keys ...string) (string, error) {
	now := strconv.FormatInt(time.Now().UnixMilli(), 10)
	for _, key := range keys {
		// The milliseconds per unit and the burst match the node's limit.
		r.write("EVALSHA", r.digest, "1", key, "3600000", burst, "1", now)
	}
	if err := r.stream.Flush(); err != nil {
		return "", err
	}
	// A reply has the length of its array, the verdict, the units left and the wait.
	var lines [4]string
	for range keys {
		for i := range lines {
			line, _, err := r.stream.ReadLine()
			lines[i] = string(line)
			if err != nil || lines[0] != "*3" {
				return "", fmt.Errorf("Redis answered %q: %v", lines[0], err)
			}
		}
		if lines[1] != ":1" {
			return "", fmt.Errorf("Redis denied a check: %q", lines)
		}
	}
	return lines[2][1:], nil
}

// write leaves its errors to the next flush.
func (r *redis) write(words ...string) {
	r.writeLength('*', len(words))
	for _, word := range words {
		r.writeLength('$', len(word))
		r.stream.WriteString(word)
		r.stream.WriteString("\r\n")
	}
}

func (r *redis) writeLength(kind byte, length int) {
	r.stream.WriteByte(kind)
	r.stream.WriteString(strconv.Itoa(length))
	r.stream.WriteString("\r\n")
}
