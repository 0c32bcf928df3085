package rlnode

import "sync"

// namesMax bounds a nameTable to about 1 MB. A full table starts again.
const namesMax = 4096

// A nameTable keeps the names of limits, so that an answer need not allocate its own copy.
type nameTable struct {
	mu    sync.RWMutex
	names map[string]string
}

func (t *nameTable) intern(b []byte) string {
	t.mu.RLock()
	name, ok := t.names[string(b)]
	t.mu.RUnlock()
	if ok {
		return name
	}

	name = string(b)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.names == nil || len(t.names) == namesMax {
		t.names = make(map[string]string)
	}
	t.names[name] = name
	return name
}
