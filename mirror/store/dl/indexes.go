package dl

import (
	"context"
	"encoding/json"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/task"
)

// Indexes bounds the memory for the index of releases, which each CI job requests. The whole index
// has about 1 MB, and building it takes several. Indexes is safe for concurrent use.
type Indexes struct {
	building task.Semaphore
	bodies   lru.Cache[artifact.Ref, []byte]
}

// NewIndexes returns an Indexes that builds four at a time.
func NewIndexes() *Indexes {
	return &Indexes{building: make(task.Semaphore, 4), bodies: lru.New[artifact.Ref, []byte](8 << 20)}
}

// Encode returns the result of build as JSON. Equal results share their bytes, so the caller must not
// change them.
func (x *Indexes) Encode(ctx context.Context, build func() []Release) ([]byte, error) {
	if !x.building.Acquire(ctx) {
		return nil, context.Cause(ctx)
	}
	defer x.building.Release()

	body, _ := json.MarshalIndent(build(), "", "\t") // strings and booleans cannot fail
	body = append(body, '\n')
	ref := artifact.RefOf(body)
	if shared, ok := x.bodies.Get(ref); ok {
		return shared, nil
	}

	const noExpiry = 0
	x.bodies.Put(ref, body, int64(cap(body)), noExpiry)
	return body, nil
}
