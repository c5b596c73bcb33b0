package fetch

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/store/gate"
)

// Limits on the temporary zips that a node keeps for [Fetcher.Review].
const (
	maxReviews     = 8
	maxReviewBytes = 1 << 30 // enough for two zips of the maximum size
	reviewTime     = 30 * time.Minute
)

// Review downloads and verifies a zip that the policy refuses, so that a person can inspect it. The
// version must have a published record. The caller must check that the reader has access and that
// the version has not been removed.
//
// The zip is a local temporary file to which no manifest refers, so clients, peers, edges, bundles
// and backups cannot reach it. Storing it normally would also bypass the policy's minimum age,
// which does not apply to stored zips.
func (f *Fetcher) Review(ctx context.Context, mv module.Version) (Artifact, error) {
	man, err := f.Lookup(ctx, artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Zip})
	switch {
	case err != nil:
		return Artifact{}, err
	case f.config.Resolver.IsOffline():
		return Artifact{}, artifact.ErrOffline
	case man.Record.IsZero():
		return Artifact{}, fmt.Errorf("its record cannot be stored now: %w", artifact.ErrNoQuorum)
	}

	key := "review " + mv.String() + " " + man.ZipSum
	if a, ok := f.reviews.open(key); ok {
		return a, nil
	}

	flights := f.config.Flights
	job := flights.Job(key, flights.ZipBudget, flights.Zips)
	_, _, err = flight.Do(ctx, job, func(ctx context.Context) (any, error) {
		zip, err := f.gate.Review(ctx, man)
		if err == nil {
			f.reviews.add(flights.Context(), key, zip)
		}
		return nil, err
	})
	if err != nil {
		return Artifact{}, err
	}

	if a, ok := f.reviews.open(key); ok {
		return a, nil
	}
	return Artifact{}, fmt.Errorf("other reviews have displaced its copy: %w", artifact.ErrUnavailable)
}

// reviews caches the refused zips that people are inspecting through [Fetcher.Review], so that
// browsing several files of a zip needs only one download.
type reviews struct {
	mu     sync.Mutex
	copies []*reviewCopy // guarded by mu; oldest first
}

type reviewCopy struct {
	key   string
	zip   gate.Temporary
	evict context.CancelFunc
}

func (r *reviews) open(key string) (Artifact, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, c := range slices.Backward(r.copies) {
		if c.key == key {
			file, ref, err := c.zip.Open()
			return Artifact{Ref: ref, File: file}, err == nil
		}
	}
	return Artifact{}, false
}

// add caches a zip until reviewTime has passed, ctx is cancelled, or newer zips evict it.
func (r *reviews) add(ctx context.Context, key string, zip gate.Temporary) {
	r.mu.Lock()
	defer r.mu.Unlock()

	ctx, evict := context.WithTimeout(ctx, reviewTime)
	added := &reviewCopy{key: key, zip: zip, evict: evict}
	r.copies = append(r.copies, added)
	context.AfterFunc(ctx, func() { r.remove(added) })

	// Keep the newest zips that fit within the limits, and evict the rest.
	var size int64
	for i, c := range slices.Backward(r.copies) {
		size += c.zip.Size()
		if size > maxReviewBytes || len(r.copies)-i > maxReviews {
			c.evict()
		}
	}
}

func (r *reviews) remove(c *reviewCopy) {
	r.mu.Lock()
	r.copies = slices.DeleteFunc(r.copies, func(other *reviewCopy) bool { return other == c })
	r.mu.Unlock()

	_ = c.zip.Close() // never fails
}
