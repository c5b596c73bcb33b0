package mirror_test

import (
	"context"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/mirrortest/rig"
)

func TestProve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		g := rig.New(t, func(c *rig.Setup) {
			c.Private = private.Refused("corp.example.com")
			c.Prove = func(_ context.Context, m module.Version) (any, error) {
				asked++
				switch m.Path {
				case "example.com/Hello":
					return map[string]string{"module": m.String()}, nil
				case "example.com/broken":
					return nil, fmt.Errorf("its tree head is gone: %w", artifact.ErrDamaged)
				}
				return nil, fmt.Errorf("%s is not stored: %w", m, fs.ErrNotExist)
			}
		})
		a := g.Want("/prove/example.com/!hello@v1.0.0", 200, `"module": "example.com/Hello@v1.0.0"`)
		if a.Header.Get("Content-Type") != "application/json" || a.Header.Get("Cache-Control") != "no-store" || a.Header.Get("X-Request-Id") == "" {
			t.Errorf("%v", a.Header)
		}
		g.Want("/prove/example.com/%21hello@v1.0.0", 200, "example.com/Hello")
		g.Want("/prove/example.com/other@v1.0.0", 404, "not stored")
		g.Want("/prove/example.com/broken@v1.0.0", 503, "its tree head is gone")
		if asked != 4 {
			t.Errorf("asked %d times", asked)
		}
		for path, status := range map[string]int{
			"/prove/": 400, "/prove/@": 400, "/prove/example.com/hello": 400, "/prove/example.com/hello@": 400, "/prove/example.com/hello@master": 400,
			"/prove/example.com/hello@v1": 400, "/prove/example.com/hello@v2.0.0": 400, "/prove/example.com/../hello@v1.0.0": 400,
			"/prove/example.com%2fhello@v1.0.0": 400, "/prove/127.0.0.1/x@v1.0.0": 400,
			"/prove/corp.example.com/x@v1.0.0": 403, "/prove/corp.example.com/x@nonsense": 400,
		} {
			g.Want(path, status, "")
		}
		if asked != 4 {
			t.Errorf("nonsense was asked for")
		}
		if logs := g.Logs.String(); strings.Contains(logs, "corp.example.com") {
			t.Errorf("the log names a private module:\n%s", logs)
		}
	})
}
