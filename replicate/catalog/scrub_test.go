//go:build long

package catalog

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// A row that is lost while the node runs is found by the next scrub.
func TestScrubAgain(t *testing.T) {
	t.Parallel()
	m, _ := fullMachine(t)
	for range 2 {
		if err := m.catalog.Scrub(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := m.catalog.Damaged(); err != nil {
			t.Fatalf("a healthy catalog is damaged: %v", err)
		}
	}
	if err := m.catalog.Update(func(s Tx) error { return s.bucket(bucketManifests).Delete([]byte("example.com/b@v1.0.0")) }); err != nil {
		t.Fatal(err)
	}
	if err := m.catalog.Scrub(t.Context()); err != nil {
		t.Error(err)
	}
	if err := m.catalog.Damaged(); err == nil || !strings.Contains(err.Error(), "example.com/b@v1.0.0") {
		t.Errorf("Damaged() = %v", err)
	}
	if err := m.catalog.Close(); err != nil {
		t.Fatal(err)
	}
	if err := m.catalog.Scrub(t.Context()); err == nil {
		t.Error("a catalog that is closed was looked at")
	}
}

// The scrub reads a bucket in parts while the node keeps committing, and finds no problem in a
// healthy catalog.
func TestScrubInParts(t *testing.T) {
	t.Parallel()
	m, _ := fullMachine(t)
	path := func(i int) string { return fmt.Sprintf("example.com/m%04d", i) }
	var cmds []Command
	for i := range 2*scrubBatchRows + 10 {
		cmds = append(cmds, ListingCommand{artifact.Listing{Path: path(i), Versions: []string{"v1.0.0"}, Listed: time.Unix(1, 0)}})
	}
	m.apply(cmds...)
	if err := m.catalog.scrub(t.Context()); err != nil || m.catalog.damage.err() != nil {
		t.Fatalf("scrub of a healthy catalog: %v, %v", err, m.catalog.damage.err())
	}
	if err := m.catalog.Update(func(s Tx) error {
		return s.bucket(bucketListings).Put([]byte(path(2*scrubBatchRows+1)), []byte("x"))
	}); err != nil {
		t.Fatal(err)
	}
	if err := m.catalog.scrub(t.Context()); err != nil || m.catalog.damage.err() == nil {
		t.Errorf("scrub of a damaged catalog: %v, %v", err, m.catalog.damage.err())
	}
}

// A flipped bit is this node's fault: the answer is 503, never "refused" or "unknown".
func TestTurnedRowsAreDamage(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	mod := module.Version{Path: "example.com/a", Version: "v1.0.0"}
	for name, tt := range map[string]struct {
		bucket, prefix []byte
		read           func(c *DB) error
	}{
		"manifest":   {bucketManifests, nil, func(c *DB) error { return second(c.Manifest(t.Context(), mod)) }},
		"record":     {bucketManifests, nil, func(c *DB) error { return second(c.Record(t.Context(), "sum.example.org", mod)) }},
		"leaf":       {bucketLeaves, bigEndian(1), func(c *DB) error { return second(c.Manifest(t.Context(), mod)) }},
		"head":       {bucketHeads, nil, func(c *DB) error { return second(c.TreeHead(t.Context(), "sum.example.org", math.MaxInt64)) }},
		"listing":    {bucketListings, nil, func(c *DB) error { return second(c.Listing(t.Context(), "example.com/a")) }},
		"key":        {bucketKeys, nil, func(c *DB) error { return second(c.TreeHead(t.Context(), "sum.example.org", math.MaxInt64)) }},
		"Merkle row": {bucketConfig, keyMerkle, func(c *DB) error { return second(c.Summary(t.Context())) }},
	} {
		for at := range 40 {
			m, _ := fullMachine(t)
			if err := m.catalog.Update(func(s Tx) error {
				k, v := s.bucket(tt.bucket).Cursor().Seek(tt.prefix)
				v = bytes.Clone(v)
				v[at*(len(v)-1)/39] ^= 0x40
				return s.bucket(tt.bucket).Put(bytes.Clone(k), v)
			}); err != nil {
				t.Fatal(err)
			}
			if err := tt.read(m.catalog); err != nil && (!errors.Is(err, artifact.ErrDamaged) || errors.Is(err, artifact.ErrVerification)) {
				t.Errorf("%s, byte %d of 39ths: %v", name, at, err)
			} else if err == nil && name != "listing" && name != "Merkle row" {
				t.Errorf("%s, byte %d of 39ths: not noticed", name, at)
			}
		}
	}
}

// A snapshot with intact pages but damaged rows is refused.
func TestSnapshotWithTurnedRow(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(s Tx) error{
		"as it is": func(s Tx) error { return nil },
		"manifest": func(s Tx) error { return s.bucket(bucketManifests).Delete([]byte("example.com/a@v1.0.0")) },
		"leaf":     func(s Tx) error { return s.bucket(bucketLeaves).Delete(bigEndian(0)) },
		"inline": func(s Tx) error {
			k, v := s.bucket(bucketInline).Cursor().First()
			return s.bucket(bucketInline).Put(bytes.Clone(k), append(bytes.Clone(v), 'x'))
		},
	} {
		from, _ := fullMachine(t)
		if err := from.catalog.Update(change); err != nil {
			t.Fatal(err)
		}
		if _, err := newMachine(t).receive(from.sent(), 1); (err == nil) != (name == "as it is") {
			t.Errorf("%s: install = %v", name, err)
		}
	}
}
