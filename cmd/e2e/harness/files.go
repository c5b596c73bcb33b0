package harness

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

// Tree maps each file under dir to its modification time and SHA-256 digest.
func Tree(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}

		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		fi, err := d.Info()
		if err != nil {
			return err
		}

		name, _ := filepath.Rel(dir, path)
		all[name] = fmt.Sprintf("%v %x", fi.ModTime(), sha256.Sum256(b))
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return all
}

// SomeBlob returns the path of the largest blob in a data directory.
func SomeBlob(t *testing.T, dir string) (path string) {
	t.Helper()
	var largestSize int64
	for name := range Tree(t, filepath.Join(dir, "blobs")) {
		name = filepath.Join(dir, "blobs", name)
		if fi, err := os.Stat(name); err == nil && fi.Size() > largestSize {
			path, largestSize = name, fi.Size()
		}
	}
	return path
}

// StoredBlobs returns the paths of all blobs in a data directory, in lexical order.
func StoredBlobs(t *testing.T, data string) (files []string) {
	t.Helper()
	err := filepath.WalkDir(filepath.Join(data, "blobs"), func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			files = append(files, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// RotBlob simulates bit rot: it flips one bit of a blob and preserves the modification time.
func RotBlob(t *testing.T, file string) {
	t.Helper()
	fi, err := os.Stat(file)
	if err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	b = bytes.Clone(b)
	b[len(b)/2] ^= 4
	if err := errors.Join(os.WriteFile(file, b, 0o600), os.Chtimes(file, time.Time{}, fi.ModTime())); err != nil {
		t.Fatal(err)
	}
}

// IntactBlob reports whether a file's content matches the digest in its name.
func IntactBlob(file string) bool {
	b, err := os.ReadFile(file)
	return err == nil && artifact.DigestOf(b).String() == filepath.Base(file)
}

// ReadFile returns the content of a file. It fails the test if the file cannot be read.
func ReadFile(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
