package advisory

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"iter"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A bundle reaches one node. The others copy its feed, and take no copy with another digest.
func TestSignedFeedReachesOtherNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		feedAbout := func(path string) (text, digest string) {
			text = fmt.Sprintf(`[{"id":"MAL-1","affected":[{"package":{"ecosystem":"Go","name":%q},"versions":["1.0.0"]}]}]`, path)
			return text, fmt.Sprintf("%x", sha256.Sum256([]byte(text)))
		}
		source, importer := SignedSource("https://feed.example/all.zip"), Open(Config{Dir: t.TempDir()})
		other := Open(Config{Dir: t.TempDir(), Peers: func(_ context.Context, key, have string) iter.Seq[io.ReadCloser] {
			return func(yield func(io.ReadCloser) bool) {
				if body, err := importer.Copy(key, have); err == nil {
					yield(body)
				}
			}
		}})
		go importer.Run(t.Context())
		go other.Run(t.Context())
		other.Set([]string{source})
		for _, path := range []string{"a.example/first", "a.example/second"} {
			text, digest := feedAbout(path)
			pins := Pins{Digests: map[string]string{source: digest, "/etc/hosts": digest}}
			importer.Pin(pins)
			if err := importer.Put(t.Context(), digest, strings.NewReader(text)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Minute)
			if len(other.Match(source, path, "v1.0.0")) > 0 {
				t.Errorf("a node has taken the feed about %s, which its rules do not name", path)
			}
			other.Pin(pins)
			synctest.Wait()
			if st := other.Status(); len(other.Match(source, path, "v1.0.0")) != 1 || len(st) != 1 || st[0].Error != "" {
				t.Errorf("the feed about %s has not arrived: %+v", path, st)
			}
		}
	})
}

func TestRefreshEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrigin(feedOf(1))
		s := start(t, Config{Transport: o}, source)
		o.text.Store(feedOf(2))
		s.RefreshEarly()
		pass(minRefreshInterval)
		wantStatus(t, s, 1, false)
		s.RefreshEarly()
		synctest.Wait()
		wantStatus(t, s, 2, false)
	})
}
