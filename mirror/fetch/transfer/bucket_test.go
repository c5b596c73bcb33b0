package transfer

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
)

// A hanging bucket costs the first two misses bucketWait, and later ones less. A slow one still delivers.
func TestHangingBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m buckettest.Memory
		b := NewBucket(BucketConfig{Store: &m, Log: slog.New(slog.DiscardHandler),
			Confirmed: func(context.Context, module.Version) bool { return true },
			Faulty:    func(module.Version) { t.Error("an outage is reported as a faulty object") }})
		ref := artifact.RefOf([]byte("zip"))
		m.Set(bucket.BlobName(ref.Digest), []byte("zip"))
		read := func(delay, wantWait time.Duration, want error) {
			t.Helper()
			m.SetFault(func(ctx context.Context, _ buckettest.Op, _ string) error {
				task.Sleep(ctx, delay)
				return ctx.Err()
			})
			start := time.Now()
			err := b.Verify(t.Context(), module.Version{}, artifact.Zip, ref)
			if wait := time.Since(start); !errors.Is(err, want) || wait != wantWait {
				t.Errorf("delay %v: %v after %v, want %v after %v", delay, err, wait, want, wantWait)
			}
		}
		read(time.Hour, bucketWait, artifact.ErrUnavailable)
		read(time.Hour, bucketWait, artifact.ErrUnavailable)
		read(time.Hour, bucketShortWait, artifact.ErrUnavailable)
		time.Sleep(bucketHungFor)
		read(bucketWait/2, bucketWait/2, nil)
	})
}

func TestBucketIsFailing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m buckettest.Memory
		b := NewBucket(BucketConfig{Store: &m, Log: slog.New(slog.DiscardHandler),
			Confirmed: func(context.Context, module.Version) bool { return false }})
		for i, step := range []struct {
			fault   error // nil: the object is absent, which is an answer
			pause   time.Duration
			failing bool
		}{
			{buckettest.ErrDown, failingFor, false},
			{buckettest.ErrDenied, failingAfter, false},
			{buckettest.ErrDenied, time.Minute, true},
			{nil, time.Minute, false},
			{buckettest.ErrDenied, failingAfter, false},
			{buckettest.ErrDenied, failingFor, false},
		} {
			m.Fail(step.fault)
			_ = b.Verify(t.Context(), module.Version{}, artifact.Zip, artifact.RefOf([]byte("zip")))
			if time.Sleep(step.pause); (b.Failure() != nil) != step.failing {
				t.Errorf("step %d: failing = %v", i, !step.failing)
			}
		}
	})
}
