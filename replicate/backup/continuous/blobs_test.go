package continuous

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/base/task"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
)

// Each zip takes three round trips. The time is simulated.
func TestSmallZipsShareTheirRoundTrips(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		s := newSite(t, b)
		b.SetFault(func(ctx context.Context, _ buckettest.Op, name string) error {
			if strings.HasPrefix(name, bucket.Blobs) {
				task.Sleep(ctx, time.Second)
			}
			return ctx.Err()
		})

		var versions []version
		for i := range 60 {
			versions = append(versions, s.publish(fmt.Sprint("m", i)))
		}
		pass(2 * promised)

		s.wantBackedUp(versions...)
	})
}
