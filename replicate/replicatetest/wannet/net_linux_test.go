//go:build wan

package wannet

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// pair is two zones of two hosts each.
func pair(t *testing.T) (n *Net, hosts map[string]*Host) {
	t.Helper()
	n, err := New(Config{Seed: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	hosts = map[string]*Host{}
	for name, zone := range map[string]string{"a1": "a", "a2": "a", "b1": "b", "b2": "b"} {
		if hosts[name], err = n.Host(name, zone); err != nil {
			t.Fatal(err)
		}
	}
	return n, hosts
}

// connect returns both ends of a connection.
func connect(t *testing.T, from, to *Host) (near, far net.Conn) {
	t.Helper()
	ln, err := to.Listen("tcp", to.Addr().String()+":0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	accepted := make(chan net.Conn, 1)
	go func() {
		c, err := ln.Accept()
		if err != nil {
			t.Error(err)
		}
		accepted <- c
	}()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if near, err = from.Dial(ctx, "tcp", ln.Addr().String()); err != nil {
		t.Fatal(err)
	}
	far = <-accepted
	t.Cleanup(func() { near.Close(); far.Close() })
	return near, far
}

// transfer sends bytes and returns how long they take.
func transfer(t *testing.T, near, far net.Conn, size int64) time.Duration {
	t.Helper()
	begin := time.Now()
	go func() {
		if _, err := io.CopyN(near, zeros{}, size); err != nil {
			t.Error(err)
		}
	}()
	if _, err := io.CopyN(io.Discard, far, size); err != nil {
		t.Fatal(err)
	}
	return time.Since(begin)
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) { return len(b), nil }

// pings returns how long a small message and its answer take, sorted.
func pings(t *testing.T, near, far net.Conn, times int) (took []time.Duration) {
	t.Helper()
	go func() { _, _ = io.Copy(far, far) }() // ends with the connection
	b := make([]byte, 8)
	for i := range times {
		binary.BigEndian.PutUint64(b, uint64(i))
		begin := time.Now()
		if _, err := near.Write(b); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(near, b); err != nil {
			t.Fatal(err)
		}
		took = append(took, time.Since(begin))
	}
	slices.Sort(took)
	return took
}

func TestSharedLinkHasOneQueue(t *testing.T) {
	n, h := pair(t)
	n.Share([]string{"a1", "a2"}, []string{"b"}, Policy{Rate: 8, Queue: 1500})
	h["a1"].flows[h["b1"].Addr()].send(make([]byte, 1000))
	h["a2"].flows[h["b2"].Addr()].send(make([]byte, 1000))

	if got := n.Between("a", "b").Full.Packets; got != 1 {
		t.Errorf("a queue with room for one of two packets drops %d, want 1", got)
	}
}

func TestResetBreaksOnlyOpenConnections(t *testing.T) {
	n, h := pair(t)
	near, _ := connect(t, h["a1"], h["b1"])
	n.Reset("a", "b")

	deadlineErr := near.SetDeadline(time.Now().Add(10 * time.Second))
	_, writeErr := near.Write([]byte{1})
	_, readErr := near.Read(make([]byte, 1))
	if err := errors.Join(deadlineErr, writeErr, readErr); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the open connection gets %v, want a reset", err)
	}

	near, far := connect(t, h["a1"], h["b1"])
	transfer(t, near, far, 1)
}

// Traffic is counted to the byte, in both directions.
func TestCounts(t *testing.T) {
	n, h := pair(t)
	const size = 1 << 20
	near, far := connect(t, h["a1"], h["b1"])
	transfer(t, near, far, size)
	var there, back, hosts, across Traffic
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); { // until no packet moves between the readings
		across, there, back, hosts = n.Across(), n.Between("a", "b"), n.Between("b", "a"), n.Between("a1", "b1")
		if across == n.Across() && across.Delivered == across.Sent {
			break
		}
	}
	packets := float64(size) / (wanMTU - 20 - 32) // IP; TCP with timestamps
	if want := there.Delivered.Payload + int64(packets*52); math.Abs(float64(there.Delivered.Bytes-want)) > 4*wanMTU+1000 || there.Delivered != there.Sent {
		t.Errorf("%+v for %d bytes, want about %d", there, size, want)
	}
	if p := there.Delivered.Payload; p < size || p > size+4*wanMTU || back.Delivered.Payload != 0 { // retransmissions add some bytes
		t.Errorf("%d bytes of payload and %d back, of %d", there.Delivered.Payload, back.Delivered.Payload, size)
	}
	if back.Delivered.Bytes == 0 || back.Delivered.Bytes > there.Delivered.Bytes/10 {
		t.Errorf("acknowledgements: %+v", back)
	}
	if hosts != there || n.Between("a2", "b1") != (Traffic{}) || n.Between("a1", "a2") != (Traffic{}) {
		t.Errorf("other hosts are counted: %+v", n.Between("a2", "b1"))
	}
	all := there
	all.Add(back)
	if across != all {
		t.Errorf("across: %+v, want %+v", across, all)
	}
}

// One direction between two hosts can be blocked and opened again. The blocked data then arrives.
func TestBlock(t *testing.T) {
	n, h := pair(t)
	near, far := connect(t, h["a1"], h["b1"])
	open, openFar := connect(t, h["a2"], h["b1"])
	pings(t, near, far, 1)
	pings(t, open, openFar, 1)
	blocked := func(c net.Conn) bool {
		if err := c.SetReadDeadline(time.Now().Add(300 * time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write([]byte{1}); err != nil {
			t.Fatal(err)
		}
		_, err := c.Read(make([]byte, 1))
		return err != nil
	}
	n.Set("a1", "b1", Policy{Block: true})
	if !blocked(near) || blocked(open) {
		t.Error("the path from a1 to b1 is blocked, and no other")
	}
	n.Unset("a1", "b1")
	n.Set("b", "a", Policy{Block: true})
	if !blocked(near) || !blocked(open) || n.Policy("b1", "a1") != (Policy{Block: true}) || n.Policy("a1", "b1") != (Policy{}) {
		t.Error("the path from b to a is blocked")
	}
	if n.Between("a1", "b1").Blocked.Packets == 0 || n.Between("b", "a").Blocked.Packets == 0 {
		t.Errorf("counted as %+v and %+v", n.Between("a1", "b1"), n.Between("b", "a"))
	}
	n.Set("b", "a", Policy{})
	if err := near.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(near, make([]byte, 2)); err != nil {
		t.Errorf("what was sent while the path was blocked does not arrive: %v", err)
	}
}

// A process on a host sees that host alone, and is gone after Close, as is the namespace.
func TestCommand(t *testing.T) {
	n, h := pair(t)
	out, err := h["b2"].Command(t.Context(), "ip", "-brief", "-4", "addr", "show").CombinedOutput()
	if err != nil || !strings.Contains(string(out), h["b2"].Addr().String()+"/32") || strings.Count(string(out), "\n") != 2 {
		t.Errorf("%v: %s", err, out)
	}
	cmd := h["b2"].Command(context.Background(), "sleep", "1000")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	if err := n.Close(); err != nil {
		t.Error(err)
	}
	if err := <-exited; err == nil {
		t.Error("the process was not killed")
	}
	if _, err := os.Stat(netnsDir + "/" + h["b2"].namespace()); err == nil {
		t.Error("the namespace is there still")
	}
	n.hosts = nil // closed already
}

// The namespaces of a killed run are removed, and those of a running one are not.
func TestLeftovers(t *testing.T) {
	dead := exec.CommandContext(t.Context(), "true")
	if err := dead.Run(); err != nil {
		t.Fatal(err)
	}
	old := fmt.Sprintf("%s%d-old", namespacePrefix, dead.Process.Pid)
	others := fmt.Sprintf("%s%d-others", namespacePrefix, os.Getppid())
	for _, name := range []string{old, others} {
		if err := runIP("netns", "add", name); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		if err := removeNamespace(others); err != nil {
			t.Error(err)
		}
	})
	left := exec.CommandContext(t.Context(), "ip", "netns", "exec", old, "sleep", "1000")
	if err := left.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan error, 1)
	go func() { exited <- left.Wait() }()
	for pids := []int(nil); !slices.Contains(pids, left.Process.Pid); { // until the ip tool has entered the namespace
		var err error
		if pids, err = processesIn(old); err != nil {
			t.Fatal(err)
		}
	}
	n, err := New(Config{})
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Error(err)
	}
	<-exited
	if _, err := os.Stat(netnsDir + "/" + old); err == nil {
		t.Error("a killed run's namespace is there still")
	}
	if _, err := os.Stat(netnsDir + "/" + others); err != nil {
		t.Errorf("a running process's namespace: %v", err)
	}
}

func TestRejectResetsConnections(t *testing.T) {
	n, h := pair(t)
	near, far := connect(t, h["a1"], h["b1"])
	n.Both("a", "b", Policy{Reject: true})

	if err := sendAndReceive(near, near, 10*time.Second); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("an open connection: %v, want a reset", err)
	}
	if _, err := h["a1"].Dial(t.Context(), "tcp", far.LocalAddr().String()); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("a new connection: %v, want a refusal", err)
	}
}

func TestForgetDropsOnlyOpenConnections(t *testing.T) {
	n, h := pair(t)
	near, far := connect(t, h["a1"], h["b1"])
	n.Forget("b", "a")

	if err := sendAndReceive(near, far, 300*time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("an open connection: %v, want a timeout", err)
	}
	near, far = connect(t, h["a1"], h["b1"])
	if err := sendAndReceive(near, far, 10*time.Second); err != nil {
		t.Errorf("a new connection: %v", err)
	}
}

// sendAndReceive writes one byte, and reads one.
func sendAndReceive(w, r net.Conn, limit time.Duration) error {
	deadlineErr := r.SetReadDeadline(time.Now().Add(limit))
	_, writeErr := w.Write([]byte{1})
	_, readErr := r.Read(make([]byte, 1))
	return errors.Join(deadlineErr, writeErr, readErr)
}
