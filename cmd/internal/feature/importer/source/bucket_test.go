package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/retry/outlast"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
)

var patient = outlast.Config{Window: retry.DefaultWindow}

// errOutage is marked as transient, as the errors of a real bucket are.
var errOutage = retry.Mark(buckettest.ErrDown)

// bucketOf returns a bucket in which each object contains its name.
func bucketOf(names string) *buckettest.Memory {
	m := &buckettest.Memory{}
	for name := range strings.FieldsSeq(names) {
		m.Set(name, []byte(name))
	}
	return m
}

// describe returns a version with the base names of the objects that it reads.
func describe(t *testing.T, v Version) string {
	s := v.Module.String()
	add := func(b []byte, err error) {
		if err != nil && !artifact.IsAbsent(err) {
			t.Fatal(err)
		}
		if err == nil {
			s += " " + string(b[strings.LastIndex(string(b), "/")+1:])
		}
	}
	add(v.Read(t.Context(), artifact.Info))
	if v.Mod {
		add(v.Read(t.Context(), artifact.Mod))
	}
	if v.Zip {
		z, err := v.OpenZip(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer z.Close()
		add(io.ReadAll(io.NewSectionReader(z, 0, z.Size)))
	}
	return s
}

func TestBucketLayouts(t *testing.T) {
	for name, c := range map[string]struct {
		objects string
		want    []string
	}{
		"Athens with s3 keeps capitals": {
			"a.example/Up/@v/v2.0.0-RC+incompatible.info a.example/Up/@v/v2.0.0-RC+incompatible.mod a.example/Up/@v/v2.0.0-RC+incompatible.zip",
			[]string{"a.example/Up@v2.0.0-RC+incompatible v2.0.0-RC+incompatible.info v2.0.0-RC+incompatible.mod v2.0.0-RC+incompatible.zip"}},
		"Athens with minio leaves parts of uploads": {
			"a.example/Up/v1.0.0/go.mod a.example/Up/v1.0.0/source.zip a.example/Up/v1.0.0/v1.0.0.info a.example/Up/v2/v2.0.0/go.mod parts/a.example/Up/v2/v2.0.0/0",
			[]string{"a.example/Up@v1.0.0 v1.0.0.info go.mod source.zip", "a.example/Up/v2@v2.0.0 go.mod"}},
		"goproxy escapes capitals, and stores lists, queries and lookups": {
			"a.example/!up/@latest a.example/!up/@v/list a.example/!up/@v/master.info a.example/!up/@v/v1.0.0-!r!c.info a.example/!up/@v/v1.0.0-!r!c.mod " +
				"a.example/!up/@v/v1.0.0-!r!c.zip sumdb/db.example/lookup/a.example/!up@v1.0.0-a.zip sumdb/db.example/tile/8/0/000",
			[]string{"a.example/Up@v1.0.0-RC v1.0.0-!r!c.info v1.0.0-!r!c.mod v1.0.0-!r!c.zip"}},
		"versions between a go.mod and its zip": {
			"a.example/@v/v1.0.0-a.mod a.example/@v/v1.0.0-a.new.mod a.example/@v/v1.0.0-a.old.zip a.example/@v/v1.0.0-a.zip a.example/@v/v1.0.0.mod",
			[]string{"a.example@v1.0.0-a.new v1.0.0-a.new.mod", "a.example@v1.0.0-a.old v1.0.0-a.old.zip",
				"a.example@v1.0.0-a v1.0.0-a.mod v1.0.0-a.zip", "a.example@v1.0.0 v1.0.0.mod"}},
		"a module cache with markers of folders": {
			"cache/ cache/download/a.example/@v/ cache/download/a.example/@v/v1.0.0.zip b.example@v1.0.0/testdata/v1.0.0/go.mod",
			[]string{"a.example@v1.0.0 v1.0.0.zip"}},
	} {
		m, work := bucketOf(c.objects), t.TempDir()
		var got []string
		for v, err := range OpenBucket(m, work, patient).Versions(t.Context()) {
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			got = append(got, describe(t, v))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s:\n got %q\nwant %q", name, got, c.want)
		}
		if lists, all := m.Requests(buckettest.List), m.Requests(); lists != 1 || all != 1+m.Requests(buckettest.Get) {
			t.Errorf("%s: %d listings among %d requests, want one listing and only reads", name, lists, all)
		}
		if left, _ := os.ReadDir(work); len(left) > 0 {
			t.Errorf("%s: downloads remain: %v", name, left)
		}
	}
}

// shortListings is a bucket whose listings fail after three names.
type shortListings struct {
	*buckettest.Memory
	listed int
}

func (s *shortListings) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		end := s.listed + 3
		for o, err := range s.Memory.List(ctx, prefix, after) {
			if s.listed == end {
				yield(bucket.Object{}, errOutage)
				return
			}
			if s.listed++; !yield(o, err) {
				return
			}
		}
	}
}

func TestBucketListingStreamsAndContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &shortListings{Memory: &buckettest.Memory{}}
		for i := range 20 {
			s.Set(fmt.Sprintf("a.example/@v/v1.0.%d.mod", i), []byte{})
			s.Set(fmt.Sprintf("a.example/@v/v1.0.%d.zip", i), []byte{})
		}
		count := 0
		for v, err := range OpenBucket(s, "", patient).Versions(t.Context()) {
			if count++; err != nil || !v.Mod || !v.Zip || s.listed != 2*count {
				t.Fatalf("version %d, after %d names: %+v, %v", count, s.listed, v, err)
			}
		}
		if count != 20 {
			t.Errorf("got %d versions, want 20", count)
		}
	})
}

func TestBucketFaultsAreErrors(t *testing.T) {
	work := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		if got := contents(t, OpenBucket(bucketOf("blobs/sha256/ab/ab01"), work, patient), nil); !strings.Contains(got, "has no module versions") {
			t.Errorf("a bucket without versions: %s", got)
		}
		m := bucketOf("a.example/@v/v1.0.0.mod a.example/@v/v1.0.0.zip")
		for _, fault := range []error{errOutage, buckettest.ErrDenied} {
			m.Fail(fault)
			if got := contents(t, OpenBucket(m, work, patient), nil); !strings.Contains(got, fault.Error()) {
				t.Errorf("got %s, want %v", got, fault)
			}
		}
		m.Fail(errOutage, buckettest.Get)
		for v := range OpenBucket(m, work, patient).Versions(t.Context()) {
			_, modErr := v.Read(t.Context(), artifact.Mod)
			_, zipErr := v.OpenZip(t.Context())
			if !errors.Is(modErr, artifact.ErrUnavailable) || !errors.Is(zipErr, artifact.ErrUnavailable) {
				t.Errorf("reads during an outage: %v, %v", modErr, zipErr)
			}
		}
	})
}

func TestBucketOutageIsOutlasted(t *testing.T) {
	work := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		m := bucketOf("a.example/@v/v1.0.0.mod a.example/@v/v1.0.0.zip")
		for v := range OpenBucket(m, work, patient).Versions(t.Context()) {
			m.Fail(errOutage, buckettest.Get)
			time.AfterFunc(30*time.Second, func() { m.SetFault(nil) })
			if got, want := describe(t, v), "a.example@v1.0.0 v1.0.0.mod v1.0.0.zip"; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	})
}
