package gate

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/mirrortest"
)

// logLines receives each line of a log, from its message on.
type logLines chan string

func (l logLines) Write(p []byte) (int, error) {
	_, line, _ := strings.Cut(string(p), " msg=")
	l <- line
	return len(p), nil
}

// want compares the lines since the last call.
func (l logLines) want(t *testing.T, want string) {
	t.Helper()
	got := ""
	for len(l) > 0 {
		got += <-l
	}
	if got = strings.TrimSpace(got); got != want {
		t.Errorf("log = %q, want %q", got, want)
	}
}

// openLogged returns a gate whose upstream has the zip of hello, and the version's manifest.
func openLogged(t *testing.T, database string, level slog.Level) (*Gate, artifact.Manifest, logLines) {
	t.Helper()
	zip := mirrortest.HonestZip(hello)
	record := artifact.NewOwnRecord(hello, mirrortest.ZipSum(zip), artifact.ModSum(mirrortest.HonestMod(hello)))
	record.Database = database
	man, err := artifact.NewManifest(hello, record)
	if err != nil {
		t.Fatal(err)
	}

	g, _ := (&world{record: record, body: zip, size: int64(len(zip))}).open(t)
	log := make(logLines, 10)
	g.config.Reporter.Log = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: level}))
	return g, man, log
}

func TestStoredVersionIsLogged(t *testing.T) {
	size := disk.Size(int64(len(mirrortest.HonestZip(hello))))
	details := fmt.Sprintf("module=%s version=%s size=%q", hello.Path, hello.Version, size)

	request := new(trace.Trace)
	request.Init(trace.Origin{ID: "7"}, time.Now(), nil)

	for _, tt := range []struct {
		name, database string
		isFollowing    bool
		level          slog.Level
		want           string
	}{
		{"public", "sum.example.com", false, slog.LevelInfo, "stored " + details + " verified_by=sum.example.com id=7"},
		{"private", artifact.OwnLog, false, slog.LevelInfo, `"stored a private version" id=7`},
		{"private at debug", artifact.OwnLog, false, slog.LevelDebug, `"stored a private version" ` + details + " id=7"},
		{"followed", "sum.example.com", true, slog.LevelInfo, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			g, man, log := openLogged(t, tt.database, tt.level)
			ctx := trace.With(t.Context(), request)
			if _, _, err := g.Ingest(ctx, man, artifact.Zip, Options{IsFollowing: tt.isFollowing}); err != nil {
				t.Fatal(err)
			}
			log.want(t, tt.want)
		})
	}
}

func TestImportsAreLoggedAsSummary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, man, log := openLogged(t, "sum.example.com", slog.LevelInfo)
		mod, zip := mirrortest.HonestMod(hello), mirrortest.HonestZip(hello)
		importVersions := func(n int) (summary string) {
			for range n {
				offer := Offer{Module: hello, Mod: mod, Zip: bytes.NewReader(zip), ZipSize: int64(len(zip))}
				if err := g.Import(t.Context(), man, offer); err != nil {
					t.Fatal(err)
				}
			}
			return fmt.Sprintf("imported versions=%d size=%q", n, disk.Size(int64(n*(len(mod)+len(zip)))))
		}

		summary := importVersions(3)
		log.want(t, "")
		time.Sleep(importLogInterval)
		synctest.Wait()
		log.want(t, summary)

		summary = importVersions(2)
		g.config.Reporter.Flush()
		g.config.Reporter.Flush()
		log.want(t, summary)
	})
}
