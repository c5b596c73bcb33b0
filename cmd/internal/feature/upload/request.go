package upload

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// An upload has the form of one of three products, with or without that product's base path:
//
//	PUT [/artifactory][/api/go/REPO]/MODULE/@v/VERSION.zip[;KEY=VALUE]   then .mod and .info
//	PUT [/api/packages/OWNER/go]/upload                                  Gitea
//	PUT [/repository/REPO]/VERSION.zip                                   Nexus
//
// If the URL lacks the module path or the version, the name of the zip's first file provides them.
var uploadPath = regexp.MustCompile(`^(?:(?:/artifactory)?/api/go/[^/]+|/api/packages/[^/]+/go|/repository/[^/]+)?` +
	`/(?:upload|(?:(.+)/@v/)?([^/]+)\.(zip|mod|info))$`)

// Optional headers of an upload.
const (
	ChecksumHeader   = "X-Checksum-Sha256" // of the body; the response has it too
	RepositoryHeader = "Modmirror-Repository"
	CommitHeader     = "Modmirror-Commit"
	RunHeader        = "Modmirror-Run"
)

// uploadTarget is what a request says about its upload.
type uploadTarget struct {
	mv    module.Version // either field may be empty
	kind  artifact.Kind
	build artifact.Build
}

func parseUploadTarget(r *http.Request) (t uploadTarget, err error) {
	path, _, _ := strings.Cut(r.URL.Path, ";")
	parts := uploadPath.FindStringSubmatch(path)
	if parts != nil {
		t.mv = module.Version{Path: parts[1], Version: parts[2]}
		t.kind = cmp.Or(map[string]artifact.Kind{"mod": artifact.Mod, "info": artifact.Info}[parts[3]], artifact.Zip)
	}
	if parts == nil || t.mv.Path == "" && t.kind != artifact.Zip {
		return t, artifact.BadRequest("to publish a module, PUT its zip to /upload or /MODULE/@v/VERSION.zip")
	}

	// JFrog's clients do not escape capitals.
	if plain, err := module.UnescapePath(t.mv.Path); err == nil {
		t.mv.Path = plain
	}
	if plain, err := module.UnescapeVersion(t.mv.Version); err == nil {
		t.mv.Version = plain
	}
	t.build = statedBuild(r)
	return t, nil
}

// statedBuild reads the client's description of its build from our headers or JFrog's properties.
func statedBuild(r *http.Request) artifact.Build {
	_, matrix, _ := strings.Cut(r.URL.EscapedPath(), ";")
	properties, _ := url.ParseQuery(strings.ReplaceAll(matrix, ";", "&")) // malformed ones are skipped
	run := strings.TrimSpace(properties.Get("build.name") + " " + properties.Get("build.number"))

	return artifact.Build{
		Repository: artifact.RepositoryName(cmp.Or(r.Header.Get(RepositoryHeader), properties.Get("vcs.url"))),
		Commit:     cmp.Or(r.Header.Get(CommitHeader), properties.Get("vcs.revision")),
		Run:        cmp.Or(r.Header.Get(RunHeader), run),
	}
}

// statedDigest returns the SHA-256 that the client gives for the body, or "".
func statedDigest(h http.Header) string {
	if sum := h.Get("X-Checksum"); len(sum) == 2*sha256.Size { // this header may have any kind of hash
		return sum
	}
	return h.Get(ChecksumHeader)
}

// completeFromZip takes the module and the version from the name of the zip's first file, so that a
// wrong upload is refused before the rest is read. The gate checks all names later. The result
// reads the whole zip.
func (t *uploadTarget) completeFromZip(body io.Reader) (io.Reader, error) {
	var start bytes.Buffer
	name, ok := firstZipName(io.TeeReader(body, &start))
	path, rest, _ := strings.Cut(name, "@")
	version, _, hasPrefix := strings.Cut(rest, "/")

	found := module.Version{Path: path, Version: version}
	wanted := module.Version{Path: cmp.Or(t.mv.Path, path), Version: cmp.Or(t.mv.Version, version)}
	switch {
	case !ok:
		return nil, artifact.BadRequest("the body is not a zip with files; send one with curl --upload-file, " +
			"or use modmirror publish")
	case strings.HasSuffix(name, "/"):
		return nil, artifact.ErrDirectoryEntries
	case !hasPrefix:
		return nil, artifact.BadRequest("the zip has the file %.200q; put all files below MODULE@VERSION/, "+
			"or use modmirror publish", name)
	case found != wanted:
		return nil, artifact.BadRequest("the zip contains %.200q, but the URL names %.200q; make them equal, "+
			"or PUT the zip to /upload", found, wanted)
	}

	t.mv = found
	return io.MultiReader(&start, body), nil
}

// firstZipName reads the local file header at the start of a zip (APPNOTE.TXT, section 4.3.7).
func firstZipName(r io.Reader) (name string, ok bool) {
	const signature, nameLengthAt = "PK\x03\x04", 26
	var header [30]byte
	if _, err := io.ReadFull(r, header[:]); err != nil || string(header[:len(signature)]) != signature {
		return "", false
	}

	b := make([]byte, binary.LittleEndian.Uint16(header[nameLengthAt:]))
	_, err := io.ReadFull(r, b)
	return string(b), err == nil
}
