package git

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// systemRoots lists the common locations of the system's CA bundle.
var systemRoots = []string{
	"/etc/ssl/certs/ca-certificates.crt",
	"/etc/pki/tls/certs/ca-bundle.crt",
	"/etc/ssl/ca-bundle.pem",
	"/etc/ssl/cert.pem",
}

// joinRoots works around git builds that use GnuTLS, which treat a list of certificate directories
// as a single name. If env contains such a list, joinRoots writes all the certificates that Go
// would trust to file, and returns an environment that points git there instead.
func joinRoots(env []string, file string) ([]string, error) {
	const dirVariable, fileVariable = "GIT_SSL_CAPATH=", "GIT_SSL_CAINFO="

	var dirs []string
	bundles := systemRoots
	var rest []string // env without the two variables
	for _, v := range env {
		if list, ok := strings.CutPrefix(v, dirVariable); ok {
			dirs = filepath.SplitList(list)
		} else if name, ok := strings.CutPrefix(v, fileVariable); ok {
			bundles = []string{name}
		} else {
			rest = append(rest, v)
		}
	}
	if len(dirs) < 2 {
		return env, nil
	}

	return append(rest, fileVariable+file), writeIfChanged(file, readRoots(bundles, dirs))
}

// readRoots returns the certificates of the first readable bundle and of all files in dirs, as PEM.
func readRoots(bundles, dirs []string) []byte {
	var all []byte
	add := func(name string) (readable bool) {
		b, err := os.ReadFile(name) // like Go, skip files that cannot be read
		for {
			const begin, end = "-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----"
			_, b, _ = bytes.Cut(b, []byte(begin))
			text, _, whole := bytes.Cut(b, []byte(end))
			if !whole {
				return err == nil
			}
			if !bytes.Contains(all, text) { // skip duplicates, because each git process parses the whole file
				all = slices.Concat(all, []byte(begin), text, []byte(end+"\n"))
			}
		}
	}

	for _, name := range bundles {
		if add(name) {
			break
		}
	}

	for _, dir := range dirs {
		entries, _ := os.ReadDir(dir)
		for _, e := range entries {
			add(filepath.Join(dir, e.Name()))
		}
	}
	return all
}

// writeIfChanged writes a file only if its content differs, so that a node can restart on a full
// disk.
func writeIfChanged(name string, content []byte) error {
	if b, err := os.ReadFile(name); err == nil && bytes.Equal(b, content) {
		return nil
	}
	return replaceFile(name, content)
}
