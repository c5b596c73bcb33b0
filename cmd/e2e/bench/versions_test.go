//go:build bench && linux

package bench

import (
	"fmt"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// versions compares the routes of a module with 500 stored versions and one with 5,000.
func (b *bench) versions(t *testing.T) {
	site := harness.NewSite(t)
	site.Bin, site.Dir = b.bin, b.newDir(t)
	site.Data = filepath.Join(site.Dir, "data")
	s := harness.MoveSiteOf(site)

	paths := [2]string{"example.com/few", "example.com/many"}
	for i, count := range []int{500, 5000} {
		goMod := "module " + paths[i] + "\n"
		for minor := range count {
			mv := s.Add(fmt.Sprintf("%s@v1.%d.0\n-- go.mod --\n%s", paths[i], minor, goMod))
			s.Write(s.File(mv, artifact.Info), string(mirrortest.Info(mv)))
			s.Write(s.File(mv, artifact.Mod), goMod)
			s.Write(s.File(mv, artifact.Zip), string(mirrortest.Zip(mv, map[string]string{"go.mod": goMod})))
		}
	}
	p := s.Start()
	defer s.End(p)
	s.Prints(s.Importing("store"), 0)

	measure := func(rules string) {
		for _, route := range []string{"@v/v1.1.0.info", "@v/v1.1.0.mod", "@v/v1.1.0.zip", "@v/list", "@latest"} {
			var took [2]harness.Samples
			for range b.rounds {
				for i, path := range paths {
					took[i] = append(took[i], meanMicroseconds(t, p.URL+"/"+path+"/"+route))
				}
			}
			b.add(harness.Row{What: fmt.Sprintf("%s with 5,000 versions, %s, µs (peer: 500)", route, rules),
				Peer: took[0], Mirror: took[1]})
		}
	}
	measure("no rules")

	for _, path := range paths {
		s.Prints(s.Program(b.bin, "remove", path+"@v1.7.0", "--reason", "a benchmark", "--data-dir", s.Data), 0)
	}
	measure("a removal")
}

// meanMicroseconds asks for a URL again and again, for 200 ms.
func meanMicroseconds(t *testing.T, url string) float64 {
	start, requests := time.Now(), 0
	for ; time.Since(start) < 200*time.Millisecond; requests++ {
		if _, err := harness.BodyOf(http.DefaultClient, url); err != nil {
			t.Fatal(err)
		}
	}
	return float64(time.Since(start).Microseconds()) / float64(requests)
}
