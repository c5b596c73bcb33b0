package git

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
)

// maxDeleted is roughly how many deleted tags are remembered per repository.
const maxDeleted = 100_000

// reportMoved raises an alarm for each stored version whose tag now points to another commit. It
// compares the current listing of refs with last, the previous listing, which is nil if there is
// none in memory.
//
// The tags, including deleted ones, are saved outside the clone in the format of ls-remote. So a
// move is noticed after a restart, after the removal of the clone, and when a tag is recreated.
func (r *repo) reportMoved(last, current *refs) {
	config := r.clones.config
	name := r.remote.tagsFile()
	b, err := os.ReadFile(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		config.Log.Warn("the saved tags of a repository cannot be read; a moved tag may raise no alarm",
			"repository", r.name, "err", err)
	}

	saved := parseRefs(string(b))
	seen := maps.Clone(saved)
	// Prefer the listing in memory, since a full disk may have prevented saving it.
	if last != nil {
		maps.Insert(seen, last.versionTags)
	}

	for ref, commit := range current.versionTags {
		if old := seen[ref]; old != commit {
			r.checkTag(ref, old, commit)
		}
		seen[ref] = commit
	}

	// If the saved list has grown too large, forget the deleted tags.
	if len(seen) > len(current.commits)+maxDeleted || len(b) > maxRefsBytes {
		seen = maps.Collect(current.versionTags)
	}
	if maps.Equal(saved, seen) {
		return
	}

	b = b[:0]
	for ref, commit := range seen {
		b = fmt.Appendf(b, "%s %s\n", commit, ref)
	}
	if err := replaceFile(name, b); err != nil {
		config.Log.Warn("the tags of a repository cannot be saved; a moved tag may raise no alarm",
			"repository", r.name, "err", err)
	}
}

// move is the change of a tag whose version was not stored at that time.
type move struct {
	to string
	at time.Time
}

const (
	maxMoves   = 1000
	maxMoveAge = 24 * time.Hour
)

// checkTag raises an alarm if a tag has left the commit of its stored version. The argument seen is
// the tag's commit in an earlier listing, or "".
func (r *repo) checkTag(ref, seen, commit string) {
	delete(r.moves, ref)

	switch stored := r.storedCommit(ref); {
	case stored != "":
		r.alarmIfMoved(ref, stored, commit)
	case seen == "":
	case r.isRecorded(ref): // an imported version may name no commit
		r.alarmIfMoved(ref, seen, commit)
	case len(r.moves) < maxMoves:
		r.moves[ref] = move{to: commit, at: time.Now()}
	}
}

// recheckMoves raises the alarms that checkTag could not. The former commit may have been on its way
// into the catalog, or be stored under another module path of this repository.
func (r *repo) recheckMoves(current *refs) {
	maps.DeleteFunc(r.moves, func(ref string, m move) bool {
		if stored := r.storedCommit(ref); stored != "" && current.commits[ref] == m.to {
			r.alarmIfMoved(ref, stored, m.to)
			return true
		}
		return time.Since(m.at) > maxMoveAge
	})
}

func (r *repo) alarmIfMoved(ref, old, commit string) {
	if old == commit || r.awaitsZip(ref) {
		return
	}

	config, tag := &r.clones.config, strings.TrimPrefix(ref, "refs/tags/")
	config.Log.Error("a tag was moved; versions that were served keep their content",
		"repository", r.name, "tag", path.Base(tag), "old", old, "new", commit)
	if config.Moved != nil {
		config.Moved(r.name, tag, old, commit)
	}
}

// awaitsZip reports whether the mirror has read a tag from git, and has never had its zip. No build has
// that code, and a client that requests it gets [ErrMovedBeforeZip].
func (r *repo) awaitsZip(ref string) bool {
	return r.storedCommit(ref) != "" && slices.ContainsFunc(r.versionsOfTag(ref), func(mv module.Version) bool {
		record, _ := r.clones.config.Record(r.clones.running, mv) // zero after an error
		return record.awaitsZip()
	})
}

// versionsOfTag returns the module versions that a tag can stand for.
func (r *repo) versionsOfTag(ref string) []module.Version {
	dir, v := path.Split(strings.TrimPrefix(ref, "refs/tags/"))
	base := path.Join(r.name, strings.TrimSuffix(dir, r.subdir+"/"))
	candidates := []module.Version{
		{Path: base, Version: v},
		{Path: base + "/" + semver.Major(v), Version: v},
		{Path: base, Version: v + "+incompatible"},
	}
	return slices.DeleteFunc(candidates, func(mv module.Version) bool {
		return module.Check(mv.Path, mv.Version) != nil
	})
}

// storedCommit returns the commit that the tag ref pointed to when the mirror stored its module
// version, or "" if that is unknown.
func (r *repo) storedCommit(ref string) string {
	for _, mv := range r.versionsOfTag(ref) {
		if o := r.clones.storedOrigin(r.clones.running, mv); o != nil && o.Ref == ref && isHex(o.Hash) {
			return o.Hash
		}
	}
	return ""
}

// isRecorded reports whether the version of a tag has a record. In doubt, it reports true.
func (r *repo) isRecorded(ref string) bool {
	recorded := r.clones.config.Recorded
	return recorded == nil || slices.ContainsFunc(r.versionsOfTag(ref), func(mv module.Version) bool {
		versions, err := recorded(r.clones.running, mv.Path)
		return err != nil && !artifact.IsAbsent(err) || slices.Contains(versions, mv.Version)
	})
}

// storedOrigin returns the Origin field of a version's stored .info file, or nil if there is none.
func (s *Clones) storedOrigin(ctx context.Context, mv module.Version) *origin {
	var i info
	if s.config.Stored == nil || json.Unmarshal(s.config.Stored(ctx, mv), &i) != nil {
		return nil
	}
	return i.Origin
}

// hasLeftStoredCommit reports whether a query for a private branch or commit has resolved to a version
// that is stored from another commit.
func (m *mod) hasLeftStoredCommit(ctx context.Context, query string, i *info) bool {
	if m.repo.source.public != nil || query == module.CanonicalVersion(query) {
		return false
	}

	stored := m.repo.clones.knownCommit(ctx, module.Version{Path: m.path, Version: i.Version})
	return stored != "" && !strings.HasPrefix(i.Origin.Hash, stored)
}

const (
	sumsBytes = 256 << 10
	sumsTTL   = 24 * time.Hour
)

// sum returns the h1 that a version would have at the commit in its info. Equal trees would be cheaper
// to detect, but the stored commit may be gone, and a zip omits some files.
func (m *mod) sum(ctx context.Context, i *info) (string, error) {
	sums, key := m.repo.source.sums, m.path+"@"+i.Version+" "+i.Origin.Hash
	if sum, ok := sums.Get(key); ok {
		return sum, nil
	}

	sum, err := m.hashZip(ctx, &revision{info: i, commit: &commit{hash: i.Origin.Hash}})
	if pending, ok := errors.AsType[*artifact.PendingZipError](err); ok {
		sum, err = pending.Sum, nil
	}
	if artifact.IsNoZip(err) || artifact.IsBadData(err) {
		sum, err = artifact.NoZipSum, nil
	}
	if err != nil {
		return "", artifact.NotAbsent(err)
	}

	sums.Put(key, sum, int64(len(key)+len(sum)), sumsTTL)
	return sum, nil
}

func (m *mod) hashZip(ctx context.Context, rev *revision) (sum string, err error) {
	if rev.dir, rev.file, err = m.locate(ctx, rev.commit, rev.info.Version); err != nil {
		return "", err
	}
	record, err := m.record(ctx, rev)
	if err != nil {
		return "", err
	}

	err = m.withFiles(ctx, rev, func(list files) error {
		plan, err := m.planLFS(ctx, rev, list, record)
		if err != nil {
			return err
		}
		sum, err = m.hash(rev, list, plan.pointers)
		return err
	})
	return sum, err
}

// versionTags yields the tags that end in a full version, with their commits. It skips v1 and
// v1.2, which many projects move on purpose.
func (r *refs) versionTags(yield func(ref, commit string) bool) {
	for ref, commit := range r.commits {
		v := ref[strings.LastIndex(ref, "/")+1:]
		isVersion := strings.HasPrefix(ref, "refs/tags/") && v != "" && semver.Canonical(v) == v
		if isVersion && !yield(ref, commit) {
			return
		}
	}
}

// replaceFile replaces a file atomically, so that a killed process leaves either the old or the new
// content.
func replaceFile(name string, b []byte) error {
	if err := os.WriteFile(name+".new", b, 0o600); err != nil {
		return err
	}
	return os.Rename(name+".new", name)
}
