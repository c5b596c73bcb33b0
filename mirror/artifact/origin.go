package artifact

import (
	"encoding/json"
	"strings"
)

// origin holds the fields of [RevInfo.Origin] that identify the content of a version.
type origin struct {
	URL, Subdir, Ref       string
	Hash, ReadAs, Spelling string
	Sum                    string
	Vanity                 bool
}

func (i RevInfo) origin() (o origin) {
	if len(i.Origin) > 0 {
		// Ignore the error: a field with an unexpected JSON type simply stays empty.
		_ = json.Unmarshal(i.Origin, &o)
	}
	return o
}

// Commit returns the first 12 digits of the commit hash, as in a pseudo-version, or "" if it is
// unknown.
func (i RevInfo) Commit() string {
	const digits = 12
	hash := strings.ToLower(i.origin().Hash)
	if len(hash) < digits || strings.Trim(hash, "0123456789abcdef") != "" {
		return ""
	}
	return strings.Clone(hash[:digits])
}

// IsFromBranch reports whether the source says that it has resolved a branch.
func (i RevInfo) IsFromBranch() bool { return strings.HasPrefix(i.origin().Ref, "refs/heads/") }

// ReadAs returns the module path that corresponds to a private module's actual repository, if a
// redirect or a go-import page led away from the requested path. For example, go.example.com/sdk
// may be read as git.example.com/shop/sdk. It returns "" for any other module.
func (i RevInfo) ReadAs() string { return i.origin().ReadAs }

// Vanity reports whether the module's path is an intended alias of [RevInfo.ReadAs], chosen by the
// operator or the author. For example, the go-import page of go.example.com/sdk points to
// git.example.com/shop/sdk, whose go.mod says "module go.example.com/sdk".
func (i RevInfo) Vanity() bool { return i.origin().Vanity }

// Spelling returns the path of a private module as it is capitalized in its go.mod. It returns ""
// if the request used the same capitalization.
func (i RevInfo) Spelling() string { return i.origin().Spelling }

// Sum returns the h1 that the version would have at [RevInfo.Commit]. It is "" unless a query for a
// private module has resolved to a version that is stored from another commit.
func (i RevInfo) Sum() string { return i.origin().Sum }

// Repository returns the URL from which the version was requested, and the module's directory in
// that repository.
func (i RevInfo) Repository() (url, subdir string) {
	o := i.origin()
	return o.URL, o.Subdir
}
