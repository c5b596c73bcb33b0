// Package buckettest provides fake buckets for tests.
package buckettest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
)

// Op is a kind of request, named after the corresponding [bucket.Store] method.
type Op string

// The kinds of request.
const (
	Get      Op = "Get"
	Stat     Op = "Stat"
	Put      Op = "Put"
	Create   Op = "Create"
	Delete   Op = "Delete"
	List     Op = "List"
	Versions Op = "Versions"
)

// A Fault runs before each request. It may block. If it returns an error, the request fails with
// that error and has no effect. The exceptions are [ErrIgnored], [ErrAnswerLost] and
// [ErrOtherBytes].
type Fault func(ctx context.Context, op Op, name string) error

// Errors that a [Fault] can return.
var (
	// ErrDown simulates an outage of the bucket.
	ErrDown = fmt.Errorf("the bucket is down: %w", artifact.ErrUnavailable)
	// ErrDenied simulates an access denial, such as a read-only bucket or expired credentials.
	ErrDenied = fmt.Errorf("access denied: %w: %w", fs.ErrPermission, artifact.ErrUnavailable)
	// ErrAnswerLost makes a write or a delete take effect, and then fail.
	ErrAnswerLost = fmt.Errorf("the answer was lost: %w", artifact.ErrUnavailable)
	// ErrIgnored makes a write or a delete succeed without an effect.
	ErrIgnored = errors.New("ignored")
	// ErrOtherBytes makes Get return the object with its last byte changed.
	ErrOtherBytes = errors.New("other bytes")
)

// Memory is a [bucket.Store] in memory. The zero value is an empty bucket. Set the exported fields
// before the first request.
type Memory struct {
	Address       string // defaults to "s3://memory/test"
	Unconditional bool   // if true, Create overwrites existing objects
	Versioned     bool   // Versions also counts replaced and deleted objects
	KeepsArchived bool   // Put fails for an archived object, as on Azure
	ReadsArchived bool   // archived objects are readable, as after a temporary restore on S3

	mu       sync.Mutex
	objects  map[string]object // guarded by mu
	versions map[string]int    // guarded by mu
	requests map[Op]int        // guarded by mu
	fault    Fault             // guarded by mu
}

type object struct {
	data     []byte
	written  time.Time
	archived bool
}

func (o object) describe(name string) bucket.Object {
	return bucket.Object{Name: name, Size: int64(len(o.data)), Written: o.written, Archived: o.archived}
}

// SetFault installs a [Fault] for all later requests. Passing nil removes it.
func (m *Memory) SetFault(f Fault) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = f
}

// Fail makes all later requests of the given kinds fail with err. If ops is empty, every request
// fails.
func (m *Memory) Fail(err error, ops ...Op) {
	m.SetFault(func(_ context.Context, op Op, _ string) error {
		if len(ops) == 0 || slices.Contains(ops, op) {
			return err
		}
		return nil
	})
}

// Requests returns the number of requests of the given kinds, or the total if ops is empty.
func (m *Memory) Requests(ops ...Op) (n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for op, count := range m.requests {
		if len(ops) == 0 || slices.Contains(ops, op) {
			n += count
		}
	}
	return n
}

// Names returns the sorted object names that begin with prefix. It does not count as a request.
func (m *Memory) Names(prefix string) []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	isOutside := func(name string) bool { return !strings.HasPrefix(name, prefix) }
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.objects)), isOutside)
}

// Bytes returns a copy of an object, or nil. It does not count as a request.
func (m *Memory) Bytes(name string) []byte {
	o, _ := m.find(name)
	return bytes.Clone(o.data)
}

// Set replaces an object, or deletes it if data is nil. It does not count as a request.
func (m *Memory) Set(name string, data []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if data == nil {
		delete(m.objects, name)
		return
	}
	m.store(name, data)
}

// Archive moves an object to an offline tier, until it is replaced.
func (m *Memory) Archive(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o := m.objects[name]
	o.archived = true
	m.objects[name] = o
}

// store saves a copy of data as a new version of an object. The caller must hold m.mu.
func (m *Memory) store(name string, data []byte) {
	if m.objects == nil {
		m.objects, m.versions = map[string]object{}, map[string]int{}
	}
	m.objects[name] = object{data: bytes.Clone(data), written: time.Now()}
	m.versions[name]++
}

func (m *Memory) find(name string) (object, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o, ok := m.objects[name]
	if !ok {
		return o, fmt.Errorf("%s/%s: %w", m, name, fs.ErrNotExist)
	}
	return o, nil
}

// findOnline is like find, but fails for an archived object.
func (m *Memory) findOnline(name string) (object, error) {
	o, err := m.find(name)
	if o.archived && !m.ReadsArchived {
		err = m.archivedError(name)
	}
	return o, err
}

func (m *Memory) archivedError(name string) error {
	return fmt.Errorf("%s/%s: %w: %w", m, name, bucket.ErrArchived, artifact.ErrUnavailable)
}

// beginRequest counts a request, and returns the error that the current [Fault] injects, if any.
func (m *Memory) beginRequest(ctx context.Context, op Op, name string) error {
	m.mu.Lock()
	if m.requests == nil {
		m.requests = map[Op]int{}
	}
	m.requests[op]++
	fault := m.fault
	m.mu.Unlock()

	if fault == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	return fault(ctx, op, name)
}

// mutate performs a write or delete with m.mu held, unless the injected [Fault] prevents it.
func (m *Memory) mutate(ctx context.Context, op Op, name string, apply func() error) error {
	injectedErr := m.beginRequest(ctx, op, name)
	if injectedErr == ErrIgnored {
		return nil
	}
	if injectedErr != nil && injectedErr != ErrAnswerLost {
		return injectedErr
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	err := apply()
	return cmp.Or(injectedErr, err)
}

// Get implements [bucket.Store].
func (m *Memory) Get(ctx context.Context, name string) (io.ReadCloser, bucket.Object, error) {
	injectedErr := m.beginRequest(ctx, Get, name)
	if injectedErr != nil && injectedErr != ErrOtherBytes {
		return nil, bucket.Object{}, injectedErr
	}

	o, err := m.findOnline(name)
	if err != nil {
		return nil, bucket.Object{}, err
	}

	if injectedErr == ErrOtherBytes && len(o.data) > 0 {
		o.data = bytes.Clone(o.data)
		o.data[len(o.data)-1] ^= 1
	}
	return io.NopCloser(bytes.NewReader(o.data)), o.describe(name), nil
}

// Stat implements [bucket.Store].
func (m *Memory) Stat(ctx context.Context, name string) (bucket.Object, error) {
	if err := m.beginRequest(ctx, Stat, name); err != nil {
		return bucket.Object{}, err
	}
	o, err := m.findOnline(name)
	return o.describe(name), err
}

// Put implements [bucket.Store].
func (m *Memory) Put(ctx context.Context, name string, r io.Reader, size int64) error {
	data := make([]byte, size)
	if _, err := io.ReadFull(r, data); err != nil {
		return fmt.Errorf("read the bytes for %s: %w", name, err)
	}
	return m.mutate(ctx, Put, name, func() error {
		if m.KeepsArchived && m.objects[name].archived {
			return m.archivedError(name)
		}
		m.store(name, data)
		return nil
	})
}

// Create implements [bucket.Store].
func (m *Memory) Create(ctx context.Context, name string, data []byte) error {
	return m.mutate(ctx, Create, name, func() error {
		if _, taken := m.objects[name]; taken && !m.Unconditional {
			return fmt.Errorf("%s/%s: %w", m, name, bucket.ErrExists)
		}
		m.store(name, data)
		return nil
	})
}

// Delete implements [bucket.Store].
func (m *Memory) Delete(ctx context.Context, name string) error {
	return m.mutate(ctx, Delete, name, func() error { delete(m.objects, name); return nil })
}

// List implements [bucket.Store].
func (m *Memory) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		if err := m.beginRequest(ctx, List, prefix); err != nil {
			yield(bucket.Object{}, err)
			return
		}

		for _, name := range m.Names(prefix) {
			if o, err := m.find(name); name > after && err == nil && !yield(o.describe(name), nil) {
				return
			}
		}
	}
}

// Versions implements [bucket.Store].
func (m *Memory) Versions(ctx context.Context, name string) (int, error) {
	if err := m.beginRequest(ctx, Versions, name); err != nil {
		return 0, err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if m.Versioned {
		return m.versions[name], nil
	}
	if _, ok := m.objects[name]; ok {
		return 1, nil
	}
	return 0, nil
}

// String implements [bucket.Store].
func (m *Memory) String() string { return cmp.Or(m.Address, "s3://memory/test") }
