package git

import (
	"bytes"
	"slices"
	"strings"
)

// refs is an immutable snapshot of the branches and tags of a repository.
type refs struct {
	commits map[string]string // commit hashes by ref: HEAD, refs/heads/… and refs/tags/…
	tags    []string          // the sorted names of the tags, without refs/tags/
	movedTo string            // the repository's new URL if the host redirected; otherwise empty
	bytes   int64             // the approximate size in memory

	// annotated has the ref of each annotated tag, by the hash of the tag object.
	annotated map[string]string
}

// The lengths of a full commit hash, in hexadecimal digits.
const (
	sha1HexLen   = 40
	sha256HexLen = 64
)

// perRef is the memory overhead of a ref, in bytes.
const perRef = 100

func newRefs(out *refsWriter, movedTo string) *refs {
	r := &refs{commits: out.commits, annotated: out.annotated, movedTo: movedTo}
	r.bytes = int64(len(r.annotated)) * (sha256HexLen + perRef)
	for name, commit := range r.commits {
		r.bytes += int64(len(name) + len(commit) + perRef)
		if tag, ok := strings.CutPrefix(name, "refs/tags/"); ok {
			r.tags = append(r.tags, tag)
		}
	}
	slices.Sort(r.tags)
	return r
}

// parseRefs returns the commits of the branches and tags in the output of ls-remote.
func parseRefs(out string) map[string]string {
	w := refsWriter{commits: map[string]string{}, annotated: map[string]string{}}
	for line := range strings.Lines(out) {
		w.addRef(line)
	}
	return w.commits
}

// addRef parses a line of ls-remote output and records it if it is HEAD, a branch or a tag. An
// annotated tag has two lines; the one ending in ^{} gives the commit.
func (w *refsWriter) addRef(line string) {
	f := strings.Fields(line)
	if len(f) != 2 || !isHex(f[0]) {
		return
	}

	name, peeled := strings.CutSuffix(f[1], "^{}")
	if name != "HEAD" && !isBranchOrTag(name) {
		return
	}
	// Skip names that contain ":", "*" or "^". These characters are invalid in a ref, and would
	// change the meaning of a refspec.
	if strings.ContainsAny(name, ":*^") {
		return
	}

	// The size limit counts commits, so a host that repeats a line must not fill the other map.
	object := w.commits[name]
	if peeled && object != "" && len(w.annotated) < len(w.commits) {
		w.annotated[object] = name
	}
	if object == "" || peeled {
		w.commits[name] = f[0]
	}
}

func isBranchOrTag(ref string) bool {
	return strings.HasPrefix(ref, "refs/heads/") || strings.HasPrefix(ref, "refs/tags/")
}

// refsWriter parses ls-remote output as it arrives. Only branches and tags count towards the size
// limit, since a host may have far more refs for pull requests.
type refsWriter struct {
	*meter
	commits   map[string]string
	annotated map[string]string
	line      []byte // the incomplete last line
}

// reset prepares w for a run of ls-remote, and discards the output of any earlier run.
func (w *refsWriter) reset() {
	w.commits = map[string]string{}
	w.annotated = map[string]string{}
	w.line = nil
	w.n = 0
}

func (w *refsWriter) Write(p []byte) (int, error) {
	for rest := p; ; {
		line, more, whole := bytes.Cut(rest, []byte("\n"))
		w.line = append(w.line, line...)
		if len(w.line) > maxRefLine {
			return 0, errOutputLimit
		}
		if !whole {
			return len(p), nil
		}

		before := len(w.commits)
		w.addRef(string(w.line))
		if len(w.commits) > before {
			if err := w.add(len(w.line) + perRef); err != nil {
				return 0, err
			}
		}

		w.line = w.line[:0]
		rest = more
	}
}

// hashLen returns the length of a commit hash: 40, or 64 with SHA-256.
func (r *refs) hashLen() int {
	// All hashes in a repository have the same length, so any commit will do.
	for _, commit := range r.commits {
		return len(commit)
	}
	return sha1HexLen
}

func isHex(s string) bool { return s != "" && strings.Trim(s, "0123456789abcdef") == "" }
