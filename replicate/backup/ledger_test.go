package backup

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/store/bucket/buckettest"
)

// addDownloads records one download for each of n clients, whose names do not compress.
func (s stopped) addDownloads(n int) {
	l := ledger.Open(ledger.Config{Dir: filepath.Join(s.dir, ledgerDir), Node: "OLD"})
	defer l.Close()
	for range n {
		client := "person " + rand.Text() + rand.Text() + rand.Text() + rand.Text()
		l.Record(client, module.Version{Path: "example.com/m", Version: "v1.0.0"}, "", time.Now())
	}
	must(s.t, l.Cover(s.t.Context()))
}

// downloadsIn returns the downloads that a node finds in a restored directory.
func downloadsIn(t *testing.T, dir string) (n int64) {
	t.Helper()
	l := ledger.Open(ledger.Config{Dir: filepath.Join(dir, ledgerDir), Node: "NEW"})
	defer l.Close()
	must(t, ledger.OpenCopies(l).AdoptRestored(t.Context()))

	summary, err := l.Summarize(t.Context(), func(string) bool { return false })
	must(t, err)
	for _, row := range summary.Modules {
		n += row.Count
	}
	return n
}

// backUpTo makes a backup at a path, or in the vault's bucket if that is empty. It returns the options
// for its restore.
func (v vault) backUpTo(path string, edit func(*Source)) (Report, RestoreOptions) {
	t := v.s.t
	t.Helper()
	c, err := OpenCatalog(v.s.dir)
	must(t, err)
	defer c.Close()
	from, err := FromStopped(t.Context(), v.s.dir, c)
	must(t, err)
	defer from.Close()
	if edit != nil {
		edit(from)
	}

	to, restore := Options{To: v.String(), Bucket: v.Memory, Recipients: v.to}, v.options()
	if path != "" {
		to.To, to.Bucket, restore.From, restore.Bucket = path, nil, path, nil
	}
	rep, err := Make(t.Context(), from, to)
	must(t, err)
	return rep, restore
}

func TestEveryBackupHasTheLedger(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		dir := t.TempDir()
		for want := int64(1); want <= 2; want++ { // the second time, only the ledger has changed
			v.s.addDownloads(1)
			for _, path := range []string{filepath.Join(dir, "dir"), filepath.Join(dir, "b.tar"), ""} {
				_, o := v.backUpTo(path, nil)
				v.says(o, "the download history up to")
				if got := downloadsIn(t, o.Dir); got != want {
					t.Errorf("the restore from %q has %d downloads, want %d", path, got, want)
				}
			}
		}

		if v.to != nil {
			if found := reveals(t, dir, "modmirror ledger 1"); len(found) > 0 {
				t.Errorf("the encrypted backups have %q", found)
			}
		}
	})
}

func TestLargeLedgerAddsNoFileToATar(t *testing.T) {
	t.Parallel()
	v := vault{Memory: &buckettest.Memory{}, s: newStopped(t, 1, "package m\n", "package m\n")}
	path := filepath.Join(t.TempDir(), "b.tar")
	v.backUpTo(path, nil)
	files := namesInTar(t, path)

	const bytesPerRow = 65
	rows := (len(files) + 1) * pieceSize / bytesPerRow // so the manifest follows several pieces
	v.s.addDownloads(rows)
	_, o := v.backUpTo(path, nil)

	if got := namesInTar(t, path); !slices.Equal(got, files) {
		t.Errorf("the tar has the files %q, want %q", got, files)
	}
	v.says(o, "-warning")
	if got := downloadsIn(t, o.Dir); got != int64(rows) {
		t.Errorf("the restore has %d downloads, want %d", got, rows)
	}
}

func namesInTar(t *testing.T, path string) (names []string) {
	data, err := os.ReadFile(path)
	must(t, err)
	for r := tar.NewReader(bytes.NewReader(data)); ; {
		h, err := r.Next()
		if err == io.EOF {
			return names
		}
		must(t, err)
		names = append(names, h.Name)
	}
}

func TestDamagedLedgerFailsNoRestore(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		v.s.addDownloads(10)
		dir := t.TempDir()
		_, o := v.backUpTo(dir, nil)
		files, err := filepath.Glob(filepath.Join(dir, ledgerFile+"*"))
		must(t, err)
		must(t, os.Truncate(files[0], 300))
		v.says(o, "warning: the download history is not completely restored", "-the download history up to")

		if v.to == nil { // age authenticates an encrypted tar as a whole
			_, o = v.backUpTo(filepath.Join(t.TempDir(), "b.tar"), nil)
			data, err := os.ReadFile(o.From)
			must(t, err)
			data[bytes.Index(data, []byte(pieceRecord+"="))+100] = '?'
			must(t, os.WriteFile(o.From, data, 0o600))
			v.says(o, "warning: the download history is not completely restored")
		}
	})
}

func TestUnreadableLedgerFailsNoBackup(t *testing.T) {
	bothKinds(t, func(t *testing.T, v vault) {
		v.s.addDownloads(1)
		dir := t.TempDir()
		v.backUpTo(dir, nil)
		breakOff := func(s *Source) {
			s.Ledger = func(_ context.Context, w io.Writer) error {
				_, err := io.WriteString(w, "\x1f\x8b")
				return errors.Join(err, errors.New("the node has crashed"))
			}
		}

		for path, want := range map[string]int64{dir: 1, filepath.Join(t.TempDir(), "b.tar"): 0} {
			rep, o := v.backUpTo(path, breakOff)
			if len(rep.LedgerWarnings) != 1 || !strings.Contains(rep.LedgerWarnings[0], "has crashed") {
				t.Errorf("the backup to %s warns of %q, want the crash", path, rep.LedgerWarnings)
			}
			v.says(o, "-warning")
			if got := downloadsIn(t, o.Dir); got != want {
				t.Errorf("the restore from %s has %d downloads, want %d", path, got, want)
			}
		}
	})
}

func TestBackupNamesMembersWhoseDownloadsItLacks(t *testing.T) {
	t.Parallel()
	v := vault{Memory: &buckettest.Memory{}, s: newStopped(t, 1, "package m\n", "package m\n")}
	now := time.Now()

	for _, tt := range []struct {
		name  string
		until time.Time // the end of the member's rows
		want  string
	}{
		{name: "current rows", until: now.Add(-time.Second)},
		{name: "outdated rows", until: now.Add(-time.Hour), want: "only up to"},
		{name: "no rows", want: "lacks the download history of node"},
	} {
		rep, _ := v.backUpTo(t.TempDir(), func(s *Source) {
			copied := map[string]ledger.Copied{s.node: {Until: tt.until}, "OTHER": {Until: now}}
			s.Ledger = func(_ context.Context, w io.Writer) error {
				return ledger.NewStreamWriter(w).End(ledger.Coverage{Copied: copied})
			}
		})

		got := strings.Join(rep.LedgerWarnings, "\n")
		if !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s: the warnings are %q, want %q", tt.name, got, tt.want)
		}
	}
}
