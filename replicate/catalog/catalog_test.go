package catalog

import (
	"errors"
	"runtime"
	"sync"
	"testing"
	"time"
)

// A hanging write does not block reads, even while Replace or Close waits for it.
func TestReadsPassAHangingWrite(t *testing.T) {
	for name, wait := range map[string]func(c *DB){
		"replace": func(c *DB) {
			if old, err := c.swap(c.db); old == nil || err != nil {
				t.Errorf("swap = %v, %v", old, err)
			}
		},
		"close": func(c *DB) { _ = c.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			c := newMachine(t).catalog
			hangs, gate, over := make(chan bool), make(chan bool), make(chan bool, 2)
			release := sync.OnceFunc(func() { close(gate) })
			defer release()
			c.BeforeCommit = func() error { close(hangs); <-gate; return errors.New("the disk fails") }
			go func() { _ = c.Update(func(Tx) error { return nil }); over <- true }()
			<-hangs
			go func() { wait(c); over <- true }()
			for range 100 {
				read := make(chan error, 1)
				go func() { read <- c.View(func(s Tx) error { _ = s.Cluster(); return nil }) }()
				select {
				case err := <-read:
					if err != nil {
						t.Fatal(err)
					}
				case <-time.After(time.Minute):
					t.Fatal("a read waits for the write")
				}
				runtime.Gosched() // for the waiting goroutine
			}
			release()
			<-over
			<-over
		})
	}
}
