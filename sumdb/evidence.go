package sumdb

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
)

// evidenceDir is the directory in which fork evidence is saved for operators. The catalog also
// stores the evidence.
const evidenceDir = "evidence"

// evidenceName returns the file name for f, which consists of the database name and the sizes of
// both trees.
func evidenceName(f artifact.Fork) (string, error) {
	a, errA := tlog.ParseTree(f.A)
	b, errB := tlog.ParseTree(f.B)
	if err := errors.Join(errA, errB); err != nil {
		return "", fmt.Errorf("evidence of a fork of %s: %w", f.Database, err)
	}
	return fmt.Sprintf("%s-%d-%d.txt", strings.ReplaceAll(f.Database, "/", "_"), a.N, b.N), nil
}

// WriteEvidence writes f to a file under dir, in the format that the go command prints, unless that
// file already exists. A different fork with the same tree sizes gets a numeric suffix. A crash
// leaves at most a temporary file behind.
func WriteEvidence(dir string, f artifact.Fork) (path string, isNew bool, err error) {
	name, err := evidenceName(f)
	if err != nil {
		return "", false, err
	}

	dir = filepath.Join(dir, evidenceDir)
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return "", false, err
	}
	if err := disk.SyncDir(filepath.Dir(dir)); err != nil {
		return "", false, err
	}

	text := []byte(f.String())
	for i := 1; ; i++ {
		path := filepath.Join(dir, name)
		if i > 1 {
			path = fmt.Sprintf("%s-%d.txt", strings.TrimSuffix(path, ".txt"), i)
		}

		have, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			return path, true, disk.Replace(path, text)
		}
		if err != nil || bytes.Equal(have, text) {
			return path, false, err
		}
	}
}
