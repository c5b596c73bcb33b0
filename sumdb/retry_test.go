package sumdb

import (
	"io/fs"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
)

// newFaultyLab returns a lab whose only source is a proxy that fails some paths for a time.
func newFaultyLab(t *testing.T, prefix string, fault error, length time.Duration) *lab {
	end := time.Now().Add(length)
	l := newLab(t, 1000, func(c *Config) {
		c.Retry.Window = retry.DefaultWindow
		c.Proxies = []Source{changed{c.Direct, "proxy", func(path string, b []byte) ([]byte, error) {
			if strings.HasPrefix(path, prefix) && time.Now().Before(end) {
				return nil, fault
			}
			return b, nil
		}}}
		c.Direct = nil
	})
	l.add(hello)
	return l
}

func TestLookupOutlastsFaults(t *testing.T) {
	outage := retry.Mark(artifact.ErrUnavailable)
	for _, c := range []struct {
		prefix string
		fault  error
	}{{"/supported", outage}, {"/lookup/", outage}, {"/tile/", outage}, {"/", outage}, {"/tile/", fs.ErrNotExist}} {
		for _, length := range []time.Duration{time.Millisecond, 30 * time.Second} {
			synctest.Test(t, func(t *testing.T) {
				l, start := newFaultyLab(t, c.prefix, c.fault, length), time.Now()
				for _, path := range []string{"/supported", "/lookup/" + hello.String()} {
					if w := get(t, l.DB, path); w.Code != http.StatusOK {
						t.Errorf("%s is %v for %v: %s is %d %s", c.prefix, c.fault, length, path, w.Code, w.Body)
					}
				}
				if took := time.Since(start); took > 2*length+time.Second {
					t.Errorf("%s is %v for %v: the lookup takes %v", c.prefix, c.fault, length, took)
				}
			})
		}
	}
}

func TestTileThatStaysAwayCostsTimeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFaultyLab(t, "/tile/", fs.ErrNotExist, time.Hour)
		for _, most := range []time.Duration{retry.DefaultWindow + time.Second, time.Second} {
			start := time.Now()
			w := get(t, l.DB, "/lookup/"+hello.String())
			if w.Code != http.StatusServiceUnavailable || w.Header().Get(retry.AgeHeader) == "" || time.Since(start) > most {
				t.Errorf("after %v: %d %v %s", time.Since(start), w.Code, w.Header(), w.Body)
			}
		}
	})
}
