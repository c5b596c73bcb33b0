package git

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// info is the content of a .info file.
type info struct {
	Version string
	Time    time.Time
	Origin  *origin `json:",omitempty"`
}

// origin is the Origin field of a .info file, in the go command's format.
type origin struct {
	VCS       string `json:",omitempty"`
	URL       string `json:",omitempty"`
	Subdir    string `json:",omitempty"`
	Hash      string `json:",omitempty"`
	TagPrefix string `json:",omitempty"`
	TagSum    string `json:",omitempty"`
	Ref       string `json:",omitempty"`

	// The remaining fields are set only for private modules. The go command ignores them.
	ReadAs   string `json:",omitempty"` // the module's path in the repository that was actually read
	Vanity   bool   `json:",omitempty"`
	Spelling string `json:",omitempty"` // the module path in go.mod, if it differs only in case
	Sum      string `json:",omitempty"` // see [artifact.RevInfo.Sum]; never part of a stored .info file
}

// permanent returns a copy of i without the fields that can change over time. These are TagPrefix
// and TagSum, and Ref for a pseudo-version.
func (i *info) permanent() *info {
	o := *i.Origin
	o.TagPrefix, o.TagSum = "", ""
	if module.IsPseudoVersion(i.Version) {
		o.Ref = ""
	}
	return &info{Version: i.Version, Time: i.Time, Origin: &o}
}

// revInfo converts i to the type that all sources share.
func (i *info) revInfo() artifact.RevInfo {
	from, err := json.Marshal(i.Origin)
	if err != nil {
		panic(err) // strings and booleans cannot fail to encode
	}
	return artifact.RevInfo{Version: i.Version, Time: i.Time.UTC(), Origin: from}
}

// stat resolves a version, tag, branch or commit and returns its .info data.
func (m *mod) stat(ctx context.Context, query string) (*info, error) {
	c, err := m.find(ctx, m.rev(query))
	if err != nil {
		return nil, fmt.Errorf("%s@%s: invalid version: %w", m.path, query, err)
	}
	return m.info(ctx, c, query)
}

// headInfo returns the info for the newest commit on the default branch.
func (m *mod) headInfo(ctx context.Context) (*info, error) {
	c, err := m.find(ctx, "HEAD")
	if err != nil {
		return nil, fmt.Errorf("%s: no commits: %w", m.path, err)
	}
	c.ref = "HEAD"
	return m.info(ctx, c, "")
}

// highestInfo returns the .info data of the highest version that is not retracted, preferring
// releases to prereleases. If there is none, it uses HEAD.
func (m *mod) highestInfo(ctx context.Context) (*info, error) {
	list, err := m.versions(ctx)
	if err != nil {
		return nil, err
	}
	retracted, err := m.retracted(ctx)
	if err != nil {
		return nil, err
	}

	if best := newestOf(list, retracted); best != "" {
		return m.stat(ctx, best)
	}
	return m.headInfo(ctx)
}

// info builds the .info for a commit. The query is "" for @latest.
func (m *mod) info(ctx context.Context, c *commit, query string) (*info, error) {
	version, err := m.version(ctx, c, query)
	if err != nil {
		return nil, err
	}

	from := &origin{VCS: "git", URL: m.repo.remote.url, Subdir: m.dir, Hash: c.hash, Ref: c.ref}
	// A pseudo-version depends on the repository's tags, so record a hash of the tags. The
	// exception is an explicitly requested v0.0.0 pseudo-version, which has no base tag.
	if module.IsPseudoVersion(version) && (version != query || !strings.HasPrefix(version, "v0.0.0-")) {
		from.TagPrefix = m.tagPrefix()
		if m.major != "" {
			from.TagPrefix += m.major[1:] + "."
		}
		from.TagSum = m.tagSum(from.TagPrefix)
	}

	_, f, err := m.locate(ctx, c, version)
	if err != nil {
		return nil, err
	}

	from.ReadAs = m.readAs
	from.Vanity = m.isVanity(f.path())
	from.Spelling = m.correctedPath(f.path())
	return &info{Version: version, Time: c.time, Origin: from}, nil
}
