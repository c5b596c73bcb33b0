//go:build long

package e2e

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// Stored data is in archives, because git keeps neither file modes, times nor empty directories.
// zstd finds what the nodes of a cluster have in common, so an archive stays small.

// packDir writes the files and directories below dir to an archive.
func packDir(dir, archive string) error {
	var plain bytes.Buffer
	w := tar.NewWriter(&plain)
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		isProcessLog := filepath.Dir(name) == "." && strings.HasSuffix(name, ".log")
		switch {
		case name == ".cache" || name == ".config/go/telemetry":
			return fs.SkipDir
		case name == "." || isProcessLog || entry.Type()&fs.ModeSocket != 0:
			return nil
		}
		return packEntry(w, dir, name)
	})
	if err := errors.Join(err, w.Close()); err != nil {
		return err
	}

	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedBetterCompression))
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(archive), 0o755); err != nil {
		return err
	}
	return os.WriteFile(archive, encoder.EncodeAll(plain.Bytes(), nil), 0o644)
}

func packEntry(w *tar.Writer, dir, name string) error {
	file := filepath.Join(dir, name)
	info, err := os.Lstat(file)
	if err != nil {
		return err
	}

	header := &tar.Header{Name: name, Typeflag: tar.TypeDir, Mode: int64(info.Mode().Perm()), ModTime: info.ModTime()}
	if info.IsDir() {
		return w.WriteHeader(header)
	}

	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	header.Typeflag, header.Size = tar.TypeReg, int64(len(data))
	if err := w.WriteHeader(header); err != nil {
		return err
	}
	_, err = w.Write(data)
	return err
}

// unpackDir writes the contents of an archive below dir. They belong to the current user.
func unpackDir(archive, dir string) error {
	packed, err := os.ReadFile(archive)
	if err != nil {
		return err
	}
	plain, err := zstd.NewReader(bytes.NewReader(packed))
	if err != nil {
		return err
	}
	defer plain.Close()

	r := tar.NewReader(plain)
	for {
		header, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := unpackEntry(r, header, filepath.Join(dir, header.Name)); err != nil {
			return err
		}
	}
}

func unpackEntry(r io.Reader, header *tar.Header, file string) error {
	mode := header.FileInfo().Mode().Perm()
	if header.Typeflag == tar.TypeDir {
		return os.MkdirAll(file, mode)
	}

	data, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	return errors.Join(os.WriteFile(file, data, mode), os.Chtimes(file, header.ModTime, header.ModTime))
}
