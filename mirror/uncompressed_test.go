package mirror_test

import (
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/repack"
)

// uncompressedRig returns a rig with /uncompressed. Each repacking first calls writable.
func uncompressedRig(t *testing.T, writable func() error, options ...func(*rig.Setup)) *rig.Rig {
	g := rig.New(t, append(options, func(c *rig.Setup) {
		c.Uncompressed = repack.Settings{Dir: t.TempDir(), Limit: 1 << 30, Writable: writable}
	})...)
	g.Routes[mirror.UncompressedPrefix+"/"] = g.Uncompressed(http.NotFoundHandler())
	return g
}

// addText adds a version with a file that compresses to a half, and returns its zip's path.
func addText(g *rig.Rig, size int) (mv module.Version, path, text string) {
	noise := make([]byte, size/2)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	text = hex.EncodeToString(noise)
	mv = g.Add(fmt.Sprintf("example.com/text%d@v1.0.0\n-- text --\n%s\n", size, text))
	return mv, "/" + mv.Path + "/@v/v1.0.0.zip", text
}

func asking(header ...string) func(*http.Request) {
	return func(r *http.Request) {
		for i := 0; i < len(header); i += 2 {
			r.Header.Set(header[i], header[i+1])
		}
	}
}

func TestUncompressedZip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := uncompressedRig(t, nil)
		for _, size := range []int{2000, 100_000, 300_000} { // both in memory, only the original, neither
			mv, path, text := addText(g, size)
			g.Want("/uncompressed/cached-only"+path, 404, "")
			first := g.Want("/uncompressed"+path, 200, text)
			etag := first.Header.Get("Etag")
			if sum, _ := g.Up.Sums(mv); mirrortest.ZipSum([]byte(first.Body)) != sum {
				t.Errorf("%s has another sum", path)
			}
			for range 2 { // the second answer can come from memory
				plain, again := g.Want(path, 200, ""), g.Want("/uncompressed"+path, 200, "")
				if plain.Body != string(g.Up.Artifact(mv, artifact.Zip)) || plain.Header.Get("Etag") == etag {
					t.Errorf("%s lacks the upstream's bytes, or has the ETag of the repacked zip", path)
				}
				if again.Body != first.Body || again.Header.Get("Etag") != etag {
					t.Errorf("/uncompressed%s has changed", path)
				}
				g.Want("/uncompressed"+path, 200, text, asking("Range", "bytes=9-", "If-Range", plain.Header.Get("Etag")))
			}
			path = "/uncompressed" + path
			g.Want(strings.Replace(path, "/ex", "/cached-only/ex", 1), 200, text)
			g.Want(path, 304, "", asking("If-None-Match", etag))
			if part := g.Want(path, 206, "", asking("Range", "bytes=9-", "If-Range", etag)); part.Body != first.Body[9:] {
				t.Errorf("%s: wrong range", path)
			}
			head := g.Want(path, 200, "", func(r *http.Request) { r.Method = http.MethodHead })
			if got := head.Header.Get("Content-Length"); got != fmt.Sprint(len(first.Body)) {
				t.Errorf("HEAD %s: length %s, want %d", path, got, len(first.Body))
			}
		}
		g.Want("/uncompressed/example.com/hello/@v/list", 200, "v1.0.0")
		g.Want("/uncompressed/", 200, "GOPROXY")
		g.Want("/uncompressed/metrics", 404, "")
		const tiny = "/example.com/hello/@v/v1.0.0.zip"
		if a, b := g.Want("/uncompressed"+tiny, 200, ""), g.Want(tiny, 200, ""); a.Body != b.Body ||
			a.Header.Get("Etag") != b.Header.Get("Etag") {
			t.Errorf("a zip that gains nothing was changed")
		}
	})
}

// The original in place of a repacked zip must not be combined with a part of that zip, or be kept.
func TestUncompressedOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var free atomic.Bool
		g := uncompressedRig(t, func() error {
			if free.Load() {
				return nil
			}
			return errors.New("full")
		})
		mv, path, text := addText(g, 2000)
		a := g.Want("/uncompressed"+path, 200, "", asking("Range", "bytes=9-"))
		if a.Body != string(g.Up.Artifact(mv, artifact.Zip)) || a.Header["Etag"] != nil || a.Header.Get("Cache-Control") != "no-store" {
			t.Errorf("want the whole original, without an ETag; got %d bytes and %v", len(a.Body), a.Header)
		}
		free.Store(true)
		g.Want("/uncompressed"+path, 200, text)
	})
}

func TestRemovalDuringRepacking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &fetchtest.OneRemoval{Module: module.Version{Path: "example.com/text2000", Version: "v1.0.0"}}
		g := uncompressedRig(t, func() error { r.Toggle(); return nil }, func(c *rig.Setup) { c.Removals = r })
		_, path, _ := addText(g, 2000)
		g.Want("/uncompressed"+path, 403, "was removed")
	})
}

// Repacking reads every byte, so it notices damage that came after the original was verified.
func TestRepackingFindsADamagedOriginal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := uncompressedRig(t, nil)
		mv, path, _ := addText(g, 300_000)
		good := g.Want(path, 200, "").Body
		synctest.Wait() // a prefetch may still read the zip

		digest := artifact.DigestOf([]byte(good)).String()
		blob := filepath.Join(g.Dir, "blobs", "sha256", digest[:2], digest)
		info, err := os.Stat(blob)
		if err != nil {
			t.Fatal(err)
		}
		rotten := []byte(good)
		rotten[len(rotten)/2] ^= 1
		err = errors.Join(os.Chmod(blob, 0o600), os.WriteFile(blob, rotten, 0), os.Chtimes(blob, info.ModTime(), info.ModTime()))
		if err != nil {
			t.Fatal(err)
		}
		if got := g.Want("/uncompressed"+path, 200, ""); got.Body != string(g.Up.Artifact(mv, artifact.Zip)) {
			t.Errorf("got %d bytes (the damaged ones: %v), want the repaired original of %d",
				len(got.Body), got.Body == string(rotten), len(good))
		}
	})
}

func TestUncompressedOutlastsAPassingFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var up flaky
		g := uncompressedRig(t, func() error { return nil }, retrying, up.wrap, rig.NoLookAhead)

		for _, file := range []string{"v1.0.0.mod", "v1.0.0.zip"} {
			up.failures.Store(2)
			g.Want(mirror.UncompressedPrefix+"/example.com/hello/@v/"+file, 200, "")
		}
	})
}
