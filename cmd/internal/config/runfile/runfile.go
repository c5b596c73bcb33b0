// Package runfile lets commands find the nodes that run on this machine, without flags.
//
// A running node keeps a JSON file with its addresses. The file has no secrets, and every user may
// read it. It is locked while the node runs, so commands can ignore a file that a crash left
// behind. A command trusts only files of root or its own user, and files in a trusted [Place].
package runfile

import (
	"cmp"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
)

// Node is the content of a run file. It holds a running node's addresses and the paths of its
// credentials.
type Node struct {
	DataDir   string   `json:"dataDir"`
	Server    string   `json:"server"`              // URL of the client port
	Peer      string   `json:"peer"`                // address of the internal port
	TokenFile string   `json:"tokenFile,omitempty"` // empty if the node uses certificates
	TLS       TLSFiles `json:"tls,omitzero"`

	Started *Started `json:"started,omitempty"` // see [Node.ReadStarted]
}

// TLSFiles holds the paths of the operator-supplied CA, certificate and key for the internal port.
type TLSFiles struct{ CA, Cert, Key string }

// IsZero reports whether no file is set.
func (t TLSFiles) IsZero() bool { return t == TLSFiles{} }

// FileName is the name of the run file in a data directory. In a directory that several nodes
// share, the name also includes the node's id.
const FileName = "running.json"

// Place is a directory in which nodes leave their run files.
type Place struct {
	Dir string
	// Trusted is set if root created the directory or the operator specified it. Commands then also
	// trust files that belong to the directory's owner. It is never set for the directories in
	// /tmp, which any user can create.
	Trusted bool
}

// Places returns the directories that commands search; tests replace it. A node writes to the first
// one that it owns. It also writes to its data directory, which may be the only writable directory
// of a container.
var Places = func() []Place {
	own := fmt.Sprintf("modmirror-%d", os.Geteuid())
	return []Place{
		{"/run/modmirror", true}, // the systemd unit's runtime directory
		{filepath.Join(os.TempDir(), own), false},
		{filepath.Join(os.TempDir(), "modmirror-0"), false}, // root's directory
		{SystemDataDir, true},                               // fallback in case the unit has no runtime directory
	}
}

// SystemDataDir is the data directory of the systemd unit. Tests replace it.
var SystemDataDir = "/var/lib/modmirror"

// FromHere converts a listen address into one to dial locally, such as ":3000" to "localhost:3000".
func FromHere(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip.IsUnspecified() {
		host = "localhost"
	}
	return net.JoinHostPort(host, port)
}

// SamePort reports whether two addresses, or URLs, are the same port of this machine.
func SamePort(a, b string) bool {
	a, b = withoutScheme(a), withoutScheme(b)
	if a == b && a != "" {
		return true
	}

	_, portA, errA := net.SplitHostPort(a)
	_, portB, errB := net.SplitHostPort(b)
	if errA != nil || errB != nil {
		return false
	}
	return portA == portB && IsLoopback(a) && IsLoopback(b)
}

func withoutScheme(url string) string {
	return strings.TrimPrefix(strings.TrimPrefix(url, "http://"), "https://")
}

// Announce writes a node's run file to its data directory, and to the first of [Places] that this
// user owns. The returned function removes both files.
func Announce(n Node, id string) (withdraw func(), err error) {
	var a lockedFiles
	shared := n
	shared.Started = nil
	err = errors.Join(a.write(n, filepath.Join(n.DataDir, FileName)), a.writeShared(shared, id))
	return a.remove, err
}

type lockedFiles struct{ files []lockedFile }

type lockedFile struct {
	*os.File
	path string
}

func (a *lockedFiles) remove() {
	for _, f := range a.files {
		here, err := os.Lstat(f.path)
		mine, statErr := f.Stat()
		// Remove the file only if it is still ours. A newer process may have replaced it.
		if err == nil && statErr == nil && os.SameFile(here, mine) {
			_ = os.Remove(f.path)
		}
		_ = f.Close()
	}
}

func (a *lockedFiles) writeShared(n Node, id string) error {
	for _, p := range Places() {
		if p.Dir == SystemDataDir {
			continue
		}
		if !p.Trusted {
			if err := os.Mkdir(p.Dir, 0o755); err != nil && !errors.Is(err, os.ErrExist) {
				return err
			}
		}
		if info, err := os.Lstat(p.Dir); err != nil || !info.IsDir() || !IsOwn(info) {
			continue
		}

		for _, path := range files(p.Dir) {
			if _, err := read(path, p.Trusted); errors.Is(err, errNotRunning) {
				// This run file was left behind by a crash. Failing to remove it is harmless.
				_ = os.Remove(path)
			}
		}
		return a.write(n, filepath.Join(p.Dir, "running-"+id+".json"))
	}
	return errors.New("no directory for the addresses of running nodes belongs to this user")
}

func (a *lockedFiles) write(n Node, path string) error {
	b, err := json.Marshal(n)
	if err != nil {
		return err
	}

	// If a crash leaves this temporary file behind, the node removes it at its next start.
	f, err := os.CreateTemp(filepath.Dir(path), FileName+".tmp-")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())

	_, err = f.Write(append(b, '\n'))
	// Make the file world-readable, so that any user can run modmirror status. It holds no secrets.
	if err := errors.Join(err, f.Chmod(0o644), lockFile(f), os.Rename(f.Name(), path)); err != nil {
		return errors.Join(err, f.Close())
	}

	a.files = append(a.files, lockedFile{f, path})
	return nil
}

func files(dir string) []string {
	files, _ := filepath.Glob(filepath.Join(dir, "running*.json")) // fails only on a malformed pattern
	return files
}

var errNotRunning = errors.New("its node is not running")

// read parses a run file, and fails if its node is no longer running. If trusted is true, the file
// may also belong to the directory's owner; see [Place].
func read(path string, trusted bool) (r Node, err error) {
	dir, err := os.Stat(filepath.Dir(path))
	if err != nil {
		return r, err
	}
	f, err := openNoFollow(path)
	if err != nil {
		return r, err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return r, err
	}
	trustsFile := isTrustedFile(info) || trusted && sameOwner(info, dir)
	trustsDir := trusted || isTrustedFile(dir)
	if !info.Mode().IsRegular() || !trustsFile || !trustsDir {
		return r, fmt.Errorf("%s belongs to another user", path)
	}
	if !isLocked(f) {
		return r, fmt.Errorf("%s: %w", path, errNotRunning)
	}

	b, err := io.ReadAll(io.LimitReader(f, 4<<20))
	if err == nil {
		err = json.Unmarshal(b, &r)
	}
	if err == nil && (r.DataDir == "" || r.Server == "") {
		err = errors.New("the data directory or the URL is missing")
	}
	if err != nil {
		return r, fmt.Errorf("%s: %w", path, err)
	}

	r.TokenFile = visibleToken(r.TokenFile)
	return r, nil
}

// All returns the running nodes on this machine that this user can find.
func All() (all []Node) {
	seen := make(map[string]bool)
	for _, p := range Places() {
		for _, path := range files(p.Dir) {
			if r, err := read(path, p.Trusted); err == nil && !seen[r.Server] {
				seen[r.Server] = true
				all = append(all, r)
			}
		}
	}

	slices.SortFunc(all, func(a, b Node) int { return strings.Compare(a.DataDir, b.DataDir) })
	return all
}

// Find returns the running node that a command should talk to, or nil. If dir is set, that is the
// node with this data directory. Otherwise Find tries, in order: the node in usualDir, the only
// node that satisfies the predicate, and the only node on this machine.
func Find(dir, usualDir string, usual func(Node) bool) (*Node, error) {
	if r, err := read(filepath.Join(cmp.Or(dir, usualDir), FileName), dir != ""); err == nil {
		return &r, nil
	}

	var some []Node
	all := All()
	for _, r := range all {
		// The read above fails if this user has no access to the data directory. The node's shared
		// run file still identifies it.
		if dir != "" && sameDir(r.DataDir, dir) {
			return &r, nil
		}
		if usual(r) {
			some = append(some, r)
		}
	}

	switch {
	case dir != "" || len(all) == 0:
		return nil, nil
	case len(some) == 1:
		return &some[0], nil
	case len(all) == 1:
		return &all[0], nil
	}
	return nil, errors.New(Several(all))
}

// CheckAddressFree prevents a command meant for the stopped node in dir from reaching a different
// node. It returns an error if hasAddress reports that a running node listens on the address that
// the command would use.
func CheckAddressFree(dir string, hasAddress func(Node) bool) error {
	if dir == "" {
		return nil
	}

	all := All()
	if i := slices.IndexFunc(all, hasAddress); i >= 0 {
		return fmt.Errorf("no mirror runs on %s; the one at %s keeps its data in %s",
			dir, all[i].Server, all[i].DataDir)
	}
	return nil
}

// Several returns a message that lists the running nodes and tells the operator how to choose one.
func Several(all []Node) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d mirrors run on this machine; choose one with --data-dir:", len(all))
	for _, r := range all {
		fmt.Fprintf(&b, "\n  --data-dir %s  (%s)", Quote([]string{r.DataDir}), r.Server)
	}
	return b.String()
}

// OfOtherUsers lists the mirrors that other users run, as a suffix for an error message. It returns
// "" unless called by root. Such a mirror is never selected automatically, because any user can
// forge a run file.
func OfOtherUsers() string {
	if os.Geteuid() != 0 {
		return ""
	}

	var b strings.Builder
	dirs, _ := filepath.Glob(filepath.Join(os.TempDir(), "modmirror-*")) // fails only on a malformed pattern
	for _, dir := range dirs {
		for _, path := range files(dir) {
			if _, err := read(path, false); err == nil {
				continue // skip root's own directory
			}
			r, err := read(path, true)
			if err == nil && !strings.ContainsFunc(r.DataDir, func(c rune) bool { return !unicode.IsPrint(c) }) {
				fmt.Fprintf(&b, "\n  --data-dir %s", Quote([]string{r.DataDir}))
			}
		}
	}

	if b.Len() == 0 {
		return ""
	}
	return "\nother users run mirrors on this machine; to choose one:" + b.String()
}

func sameDir(a, b string) bool {
	if abs, err := filepath.Abs(b); err == nil && abs == a {
		return true
	}
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	return errX == nil && errY == nil && os.SameFile(x, y)
}

// IsLoopback reports whether only this machine can reach addr.
func IsLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// Client is an HTTP client for mirrors on this machine only. It skips certificate verification,
// because the certificate is issued for the mirror's public name, not for localhost. That is safe
// because the port comes from the mirror's own process or run file, so no other program listens
// there.
var Client = &http.Client{Transport: &http.Transport{
	TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
	ForceAttemptHTTP2: true,
}}

// Quote returns a command line that can be pasted into a shell.
func Quote(args []string) string {
	var out []string
	for _, a := range args {
		if a == "" || strings.ContainsAny(a, " \t\n\"'`$&|;<>()*?[]#~=%!{}\\") {
			a = "'" + strings.ReplaceAll(a, "'", `'\''`) + "'"
		}
		out = append(out, a)
	}
	return strings.Join(out, " ")
}
