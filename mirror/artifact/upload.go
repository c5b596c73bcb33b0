package artifact

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// Provenance records who uploaded a version, and where it was built.
type Provenance struct {
	By   string    `json:"by"`   // the owner of the credential, such as "token release"
	Time time.Time `json:"time"` // UTC, whole seconds
	Build
}

// Build identifies the source code and the CI run behind an upload. Any field may be empty.
type Build struct {
	Repository string `json:"repository,omitempty"`
	Commit     string `json:"commit,omitempty"`
	Run        string `json:"run,omitempty"`
	// Attested is true if an OIDC issuer signed these values, and false if the client stated them.
	Attested bool `json:"attested"`
}

// Summary describes the build, as in "repository acme/sdk, run 7 (signed by the OIDC issuer)". It
// returns "" if nothing is known. Audit rows contain the result, so its wording must not change.
func (b Build) Summary() string {
	var parts []string
	for _, f := range [][2]string{{"repository", b.Repository}, {"commit", b.Commit}, {"run", b.Run}} {
		if f[1] != "" {
			parts = append(parts, f[0]+" "+f[1])
		}
	}

	switch {
	case len(parts) == 0:
		return ""
	case b.Attested:
		return strings.Join(parts, ", ") + " (signed by the OIDC issuer)"
	}
	return strings.Join(parts, ", ") + " (stated by the publisher)"
}

var aroundRepository = regexp.MustCompile(`^([\w+.-]+://)?(.*@)?|(\.git)?/?([?#].*)?$`)

// RepositoryName returns the host and path of a git remote. CI jobs often have a token in its URL.
func RepositoryName(remote string) string { return aroundRepository.ReplaceAllString(remote, "") }

// Receipt is the response to a successful upload.
type Receipt struct {
	Module   string `json:"module"`
	Version  string `json:"version"`
	Sum      string `json:"sum"`
	GoModSum string `json:"goModSum"`
	Existed  bool   `json:"existed"`           // the same content was already published
	Warning  string `json:"warning,omitempty"` // why clients cannot download the version now
}

// ErrUploadTooLarge refuses a zip above [MaxZip]. It matches [ErrBadRequest].
var ErrUploadTooLarge = BadRequest("the zip is larger than %d MiB, the limit of the go command; "+
	"leave out large files, or split the module", MaxZip>>20)

// UploadConflictError means that a version is already published with other content.
type UploadConflictError struct {
	Module              module.Version
	Kind                Kind
	Published, Uploaded string // go.sum hashes
}

func (e *UploadConflictError) Error() string {
	return fmt.Sprintf("%s is already published with other content: its %s has %s, and the upload has %s; "+
		"a version never changes, so publish a new one", e.Module, e.Kind, e.Published, e.Uploaded)
}

func (e *UploadConflictError) Unwrap() error { return ErrConflict }

// CheckUploadName returns an error that says what to change if the go command could not use mv.
func CheckUploadName(mv module.Version) error {
	if err := module.CheckPath(mv.Path); err != nil {
		return fmt.Errorf("%v; use a path such as sdk.example.com/billing", err)
	}
	prefix, major, _ := module.SplitPathVersion(mv.Path)
	_, timeErr := module.PseudoVersionTime(mv.Version)

	switch wanted := semver.Major(mv.Version); {
	case wanted == "" || semver.Canonical(mv.Version) != mv.Version:
		return fmt.Errorf("the version %.100q must look like v1.2.3 or v1.2.3-rc.1, without a + suffix", mv.Version)
	case module.IsPseudoVersion(mv.Version) && timeErr != nil:
		return errors.New("the pseudo-version has an invalid time; write it as YYYYMMDDhhmmss")
	case IsCanonical(mv):
		return nil
	case major != "":
		return fmt.Errorf("%s cannot have the version %s; use a version that begins with %s, or change the module path",
			mv.Path, mv.Version, major[1:])
	default:
		return fmt.Errorf("the version %s needs the module path %s/%s; change go.mod and the imports, or use v0 or v1",
			mv.Version, prefix, wanted)
	}
}
