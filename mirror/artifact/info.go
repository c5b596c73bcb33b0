package artifact

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/printable"
)

// RevInfo is the content of a .info file: a source's unverified description of one module version.
//
//	{"Version":"v1.2.0","Time":"2026-03-01T12:00:00Z","Origin":{"VCS":"git","URL":"https://…"}}
type RevInfo struct {
	Version string          // a canonical version
	Time    time.Time       // the commit time that the author claims, in UTC; zero if unknown
	Origin  json.RawMessage // the source of the version: a JSON object without white space, or nil
}

// maxOrigin limits the size of the Origin field, so that a .info file stays far below MaxInline. A
// typical Origin is about 200 bytes.
const maxOrigin = 16 << 10

// ParseInfo parses a .info file or an @latest response. It must be one JSON object with a canonical
// Version. Like the go command, ParseInfo ignores the case of field names, takes the last value of
// a repeated field, and ignores unknown fields. Any error it returns matches [ErrMalformed].
//
// It drops an Origin that is duplicated, too long, or unreadable by the go command. The Origin is
// only informative, so a bad one must not make a version permanently unusable.
func ParseInfo(b []byte) (RevInfo, error) {
	info, err := parseInfo(b)
	if err != nil {
		return RevInfo{}, fmt.Errorf("info %s: %w: %w", quote(string(b)), err, ErrMalformed)
	}
	return info, nil
}

// CanonicalInfo converts the .info file of m to the form that the mirror stores; see
// [RevInfo.JSON]. The version in the file must match m. The function is pure and idempotent, so all
// nodes compute the same bytes. Any error it returns matches [ErrMalformed] and does not mention m.
func CanonicalInfo(b []byte, m module.Version) ([]byte, error) {
	info, err := ParseInfo(b)
	if err != nil {
		return nil, err
	}
	if info.Version != m.Version {
		return nil, fmt.Errorf("the info belongs to another version, %s: %w", info.Version, ErrMalformed)
	}
	return info.JSON(), nil
}

// JSON returns the canonical encoding of i, with the fields in declaration order, no white space,
// and the time in UTC. It omits a zero Time and an empty Origin. Version must be canonical.
func (i RevInfo) JSON() []byte {
	b := []byte(`{"Version":"` + i.Version + `"`) // a canonical version needs no JSON escaping
	if !i.Time.IsZero() {
		b = append(b, `,"Time":"`...)
		b = i.Time.UTC().AppendFormat(b, time.RFC3339Nano)
		b = append(b, '"')
	}
	if len(i.Origin) > 0 {
		b = append(b, `,"Origin":`...)
		b = append(b, i.Origin...)
	}
	return append(b, '}')
}

func parseInfo(b []byte) (info RevInfo, err error) {
	if len(b) > MaxInfo {
		return info, fmt.Errorf("more than the limit of %d bytes", MaxInfo)
	}

	// Replace invalid UTF-8 as encoding/json does, and read the fields that the go command reads.
	b = bytes.ToValidUTF8(b, []byte("\uFFFD"))
	var decoded struct {
		Version string
		Time    time.Time
	}
	if err := json.Unmarshal(b, &decoded); err != nil {
		return info, errors.New(printable.Clip(err.Error(), 200))
	}

	info.Version = decoded.Version
	info.Time = decoded.Time.UTC()
	if c := module.CanonicalVersion(info.Version); c == "" || c != info.Version {
		return info, fmt.Errorf("version %s is not canonical", quote(info.Version))
	}
	if y := info.Time.Year(); y < 0 || y > 9999 {
		return info, fmt.Errorf("time out of range")
	}

	if fields, err := parseObject(b, "Origin"); err == nil {
		info.Origin = parseOrigin(fields["Origin"])
	}
	return info, nil
}

// parseOrigin returns the canonical form of an Origin, or nil if it is missing, malformed or too
// long.
func parseOrigin(b json.RawMessage) json.RawMessage {
	// The fields of cmd/go's codehost.Origin. They must be strings, or the go command cannot read
	// the info at all.
	known := []string{"VCS", "URL", "Subdir", "Hash", "TagPrefix", "TagSum", "Ref", "RepoSum"}
	fields, err := parseObject(b, known...)
	if err != nil {
		return nil
	}
	for _, f := range fields {
		if f[0] != '"' && string(f) != "null" {
			return nil
		}
	}

	var out bytes.Buffer
	if err := json.Compact(&out, b); err != nil || out.Len() > maxOrigin {
		return nil
	}
	return out.Bytes()
}

// parseObject parses b as a JSON object and returns the named fields. Names are matched
// case-insensitively.
func parseObject(b []byte, names ...string) (map[string]json.RawMessage, error) {
	if !json.Valid(b) {
		return nil, fmt.Errorf("not JSON")
	}
	d := json.NewDecoder(bytes.NewReader(b))
	if t, err := d.Token(); err != nil || t != json.Delim('{') {
		return nil, fmt.Errorf("not a JSON object")
	}

	fields := make(map[string]json.RawMessage)
	for d.More() {
		key, err := d.Token()
		if err != nil {
			return nil, err
		}
		var value json.RawMessage
		if err := d.Decode(&value); err != nil {
			return nil, err
		}

		for _, name := range names {
			if !strings.EqualFold(name, key.(string)) {
				continue
			}
			if _, ok := fields[name]; ok {
				return nil, fmt.Errorf("duplicate field %s", name)
			}
			fields[name] = value
		}
	}

	return fields, nil
}
