package catalog

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
)

// The checks in this file do not depend on the catalog's state. They run before a command is
// proposed to Raft, when it is applied, and in fsck.

func checkManifest(m artifact.Manifest) error {
	if err := m.Validate(); err != nil {
		if errors.Is(err, artifact.ErrVerification) {
			return err
		}
		return fmt.Errorf("%w: %w", err, artifact.ErrVerification)
	}

	if n := len(moduleKey(m.Module)); n > maxKey-64 {
		return fmt.Errorf("module path and version of %d bytes: %w", n, artifact.ErrVerification)
	}
	if m.Info.IsZero() && m.Mod.IsZero() && m.Zip.IsZero() {
		return fmt.Errorf("manifest of %s has no artifact: %w", m.Module, artifact.ErrVerification)
	}
	return nil
}

// checkParts checks the info and go.mod in p against its manifest. A publication may omit a file
// only if it is large enough to be a blob, or if lookup finds it. The first result is the reason to
// refuse p, if any. The second is an error returned by lookup.
func checkParts(p artifact.Publication, lookup func(artifact.Digest) ([]byte, bool, error)) (refusalErr, err error) {
	parts := []struct {
		kind artifact.Kind
		ref  artifact.Ref
		data []byte
	}{
		{artifact.Info, p.Manifest.Info, p.Info},
		{artifact.Mod, p.Manifest.Mod, p.Mod},
	}

	for _, part := range parts {
		data := part.data
		if data == nil {
			if part.ref.IsZero() || part.ref.Size > artifact.MaxInline {
				continue
			}
			stored, ok, err := lookup(part.ref.Digest)
			if err != nil {
				return nil, err
			}
			if !ok {
				return fmt.Errorf("%s of %s comes without its bytes: %w",
					part.kind, p.Manifest.Module, artifact.ErrVerification), nil
			}
			data = stored
		}

		if err := checkPart(p.Manifest, part.kind, part.ref, data); err != nil {
			return err, nil
		}
	}
	return nil, nil
}

// checkPart checks that data, the contents of an inline .info or go.mod file, matches ref and the
// manifest m.
func checkPart(m artifact.Manifest, k artifact.Kind, ref artifact.Ref, data []byte) error {
	if len(data) > artifact.MaxInline {
		return fmt.Errorf("%s of %s: %d bytes exceed the limit for inline bytes: %w",
			k, m.Module, len(data), artifact.ErrVerification)
	}
	if have := artifact.RefOf(data); have != ref {
		return fmt.Errorf("%s of %s is %v, its manifest says %v: %w", k, m.Module, have, ref, artifact.ErrVerification)
	}

	if k == artifact.Mod {
		if sum := artifact.ModSum(data); sum != m.ModSum {
			return fmt.Errorf("go.mod of %s has the sum %s, the checksum database says %s: %w",
				m.Module, sum, m.ModSum, artifact.ErrVerification)
		}
		return nil
	}

	version, err := checkInfo(data)
	if err == nil && version != m.Module.Version {
		err = fmt.Errorf("it is of version %s", version)
	}
	if err != nil {
		return fmt.Errorf("info of %s: %v: %w", m.Module, err, artifact.ErrVerification)
	}
	return nil
}

// checkInfo validates an .info file and returns its version. The file must be canonical JSON
// ([artifact.RevInfo.JSON]):
//
//	{"Version":"v1.2.3","Time":"2024-05-06T07:08:09Z","Origin":{…}}
//
// Spaces outside of strings are not allowed. Time and Origin are optional. The file is parsed by
// hand, because encoding/json may change with a Go release, and all nodes must agree on which files
// are valid.
func checkInfo(data []byte) (version string, err error) {
	rest, opened := bytes.CutPrefix(data, []byte(`{"Version":"`))
	v, rest, closed := bytes.Cut(rest, []byte(`"`))
	if !opened || !closed || len(data) > artifact.MaxInfo {
		return "", errors.New("not the canonical JSON of an info")
	}
	version = string(v)
	if !semver.IsValid(version) || module.CanonicalVersion(version) != version {
		return "", fmt.Errorf("version %q is not canonical", v)
	}

	if after, ok := bytes.CutPrefix(rest, []byte(`,"Time":"`)); ok {
		t, after, _ := bytes.Cut(after, []byte(`"`))
		if !isCanonicalTime(t) {
			return "", fmt.Errorf("time %q is not canonical", t)
		}
		rest = after
	}
	if string(rest) == "}" {
		return version, nil
	}

	origin, opened := bytes.CutPrefix(rest, []byte(`,"Origin":`))
	origin, closed = bytes.CutSuffix(origin, []byte("}"))
	if !opened || !closed || !isCompactObject(origin) {
		return "", errors.New("not the canonical JSON of an info")
	}
	return version, nil
}

func checkListing(l artifact.Listing) error {
	if err := module.CheckPath(l.Path); err != nil || len(l.Path) > maxKey {
		return fmt.Errorf("listing of %.200q: %v: %w", l.Path, err, artifact.ErrMalformed)
	}
	for _, t := range []time.Time{l.Listed, l.LatestAt} {
		if !t.IsZero() && (t.Unix() <= 0 || !t.Equal(time.Unix(t.Unix(), 0))) {
			return fmt.Errorf("listing of %s at %v: not a whole second: %w", l.Path, t, artifact.ErrMalformed)
		}
	}

	for i, v := range l.Versions {
		if !semver.IsValid(v) || module.CanonicalVersion(v) != v || module.IsPseudoVersion(v) {
			return fmt.Errorf("listing of %s has the version %q, which does not belong there: %w",
				l.Path, v, artifact.ErrMalformed)
		}
		if i > 0 && compareVersions(l.Versions[i-1], v) >= 0 {
			return fmt.Errorf("listing of %s is not sorted at %q: %w", l.Path, v, artifact.ErrMalformed)
		}
	}

	undatedList := l.Listed.IsZero() && len(l.Versions) > 0
	undatedLatest := l.LatestAt.IsZero() && l.Latest != nil
	if undatedList || undatedLatest {
		return fmt.Errorf("listing of %s has content without a time: %w", l.Path, artifact.ErrMalformed)
	}

	if l.Latest != nil {
		if _, err := checkInfo(l.Latest); err != nil {
			return fmt.Errorf("latest of %s: %v: %w", l.Path, err, artifact.ErrMalformed)
		}
	}
	return nil
}

// compareVersions orders versions as semver.Sort does. Versions that differ only in "+incompatible"
// have equal precedence, and are ordered by their text.
func compareVersions(a, b string) int {
	if c := semver.Compare(a, b); c != 0 {
		return c
	}
	return bytes.Compare([]byte(a), []byte(b))
}

// DatabaseOf returns the name of the checksum database that a verifier key belongs to.
func DatabaseOf(key string) (name string, err error) {
	verifier, err := note.NewVerifier(key)
	if err != nil || !validName(verifier.Name()) {
		return "", fmt.Errorf("%q is not the key of a checksum database: %v: %w", key, err, artifact.ErrVerification)
	}
	return verifier.Name(), nil
}

// validName reports whether a checksum database's name can be part of a catalog row's key.
func validName(name string) bool {
	for i := range len(name) {
		if name[i] <= ' ' || name[i] > '~' {
			return false
		}
	}
	return name != "" && len(name) <= 255
}
