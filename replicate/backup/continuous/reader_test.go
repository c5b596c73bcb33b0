package continuous

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate/catalog"
)

// A time selects single entries, also those that an outage has put into one late segment.
func TestEarlierMoments(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		if _, err := readAt(t, b, time.Time{}); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("an empty bucket: %v", err)
		}
		s := newSite(t, b)
		points := map[time.Time]catalog.Point{}
		for i := range 8 {
			if i == 4 {
				b.Fail(buckettest.ErrDown)
			}
			s.publish(fmt.Sprint("m", i))
			pass(1500 * time.Millisecond)
			points[time.Now().Truncate(time.Second)] = s.point()
			pass(time.Second)
		}
		b.SetFault(nil)
		pass(time.Minute)
		s.crash()
		before := changes(b)
		for at, want := range points {
			if m, err := readAt(t, b, at); err != nil || m.Point.Root != want.Root || m.Time.After(at) {
				t.Errorf("at %v: %+v, %v; want %+v", at, m, err, want)
			}
		}
		if _, err := readAt(t, b, time.Now().Add(-time.Hour)); !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("before the first moment: %v", err)
		}
		if is, err := Exists(t.Context(), b); !is || err != nil || changes(b) != before {
			t.Errorf("Is() = %v, %v, and the reader has made %d writes", is, err, changes(b)-before)
		}
	})
}

// The loss or damage of any needed object is an error, whose last good moment can be restored.
func TestDamageIsNeverSilent(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		s := newSite(t, b)
		oldBase := b.Names(basePrefix)[0]
		for i := range 4 {
			s.writer.needsNewBase.Store(i == 1)
			s.publish(fmt.Sprint("m", i))
			pass(time.Minute)
		}
		s.crash()
		last, err := readSegment(t.Context(), b, int64(len(b.Names(logPrefix))))
		if err != nil || last.Base.Name == oldBase {
			t.Fatalf("the last segment is %+v, %v; want one with a new base", last, err)
		}
		needed := append(b.Names(logPrefix)[last.Base.After:], last.Base.Name)
		moment := regexp.MustCompile(`before the damage is (\S+):`)
		for _, name := range needed {
			good := b.Bytes(name)
			flipped := b.Bytes(name)
			for i := range 16 { // after one flipped bit, gzip data can still decompress to the same bytes
				flipped[len(good)/2+i] ^= 0xff
			}
			for _, bad := range [][]byte{nil, good[:len(good)-1], flipped, b.Bytes(oldBase), b.Bytes(segmentName(1))} {
				b.Set(name, bad)
				_, err := readAt(t, b, time.Time{})
				found := moment.FindStringSubmatch(fmt.Sprint(err))
				if !errors.Is(err, artifact.ErrDamaged) || found == nil {
					t.Fatalf("%s with %d bytes: %v", name, len(bad), err)
				}
				at, _ := time.Parse(time.RFC3339, found[1])
				if _, err := readAt(t, b, at); err != nil {
					t.Errorf("%s with %d bytes: the last good moment: %v", name, len(bad), err)
				}
			}
			b.Set(name, good)
		}
		b.Set(markerName, nil)
		s.wantBackedUp()

		failBelow(b, buckettest.Get, basePrefix, buckettest.ErrDown)
		if _, err := readAt(t, b, time.Time{}); !errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, artifact.ErrDamaged) {
			t.Errorf("in an outage: %v", err)
		}
		newer := []byte(magic + "2\n")
		sum := sha256.Sum256(newer)
		b.Set(segmentName(last.Number+1), append(newer, sum[:]...))
		if _, err := readAt(t, b, time.Time{}); !errors.Is(err, catalog.ErrNewer) {
			t.Errorf("a segment of a later release: %v", err)
		}
	})
}

// One bad answer for the newest segment must not make the one before it the last moment.
func TestOneBadAnswerIsNeverSilent(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		s := newSite(t, b)
		s.commit("a")
		pass(promised)
		s.crash()
		newest := slices.Max(b.Names(logPrefix))
		for _, fault := range []error{buckettest.ErrOtherBytes, fs.ErrNotExist} {
			var answered atomic.Bool
			b.SetFault(func(_ context.Context, _ buckettest.Op, name string) error {
				if name == newest && !answered.Swap(true) {
					return fault
				}
				return nil
			})
			if m, err := readAt(t, b, time.Time{}); !errors.Is(err, artifact.ErrUnavailable) {
				t.Errorf("%v: entry %d of %d, %v", fault, m.Point.Index, s.point().Index, err)
			}
			s.wantBackedUp()
		}
	})
}
