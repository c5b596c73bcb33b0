package git

import (
	"encoding/xml"
	"fmt"
	"io"
	"net/url"
	"path"
	"strings"

	"modmirror/mirror/artifact"
)

// readPage parses an HTML page and returns the location in the module's go-import tag, or the zero
// Place. It also reports whether the page has any go-import tags at all.
func readPage(r io.Reader, modulePath string, public bool) (found Place, tagged bool, err error) {
	d := xml.NewDecoder(r)
	d.Strict = false
	d.AutoClose = xml.HTMLAutoClose
	d.Entity = xml.HTMLEntity
	d.CharsetReader = func(_ string, in io.Reader) (io.Reader, error) { return in, nil } // the tags are plain ASCII

	for {
		t, err := d.RawToken()
		if err != nil { // EOF or malformed HTML; any tag before this point still counts
			return found, tagged, nil
		}
		if end, ok := t.(xml.EndElement); ok && strings.EqualFold(end.Name.Local, "head") {
			return found, tagged, nil
		}
		tag, ok := t.(xml.StartElement)
		if ok && strings.EqualFold(tag.Name.Local, "body") {
			return found, tagged, nil
		}
		if !ok || !strings.EqualFold(tag.Name.Local, "meta") || attribute(tag, "name") != "go-import" {
			continue
		}

		tagged = true
		content := attribute(tag, "content")
		fields := strings.Fields(content) // root, "git", URL, and perhaps a directory
		// Other tags are ignored, including those that point to a module proxy ("mod").
		isGit := (len(fields) == 3 || len(fields) == 4) && fields[1] == "git"
		if !isGit || !isWithin(modulePath, fields[0]) {
			continue
		}

		if len(content) > maxTag {
			return Place{}, tagged, fmt.Errorf("the page of %s has a go-import tag of more than %d bytes: %w",
				modulePath, maxTag, artifact.ErrUnavailable)
		}
		if found.URL != "" {
			return Place{}, tagged, fmt.Errorf("the page of %s has two go-import tags for it: %w",
				modulePath, artifact.ErrUnavailable)
		}
		if found, err = placeOf(fields, public); err != nil {
			return Place{}, tagged, err
		}
	}
}

// placeOf validates the fields of a go-import tag and returns the repository location that they
// specify. The URL must use HTTPS. Unless the module is public, it must also be on the host in the
// module path.
func placeOf(fields []string, public bool) (Place, error) {
	root, rawURL := fields[0], fields[2]
	hasDir := len(fields) == 4
	host, _, _ := strings.Cut(root, "/")

	u, err := url.Parse(rawURL)
	secure := err == nil && u.Scheme == "https"
	onThisHost := secure && strings.EqualFold(u.Hostname(), host) && u.Port() == ""

	switch {
	case public && (!secure || !hasUnambiguousHost(u)):
		return Place{}, fmt.Errorf("the page of %s names the repository %.100q, "+
			"and this mirror fetches from plain https URLs only: %w", root, rawURL, artifact.ErrUnavailable)
	case !public && !onThisHost && hasDir:
		return Place{}, fmt.Errorf("the page of %s names a directory in a repository that is not on this host "+
			"with https: add `git:` with its URL and `directory:` to the entry: %w", root, artifact.ErrUnavailable)
	case !public && !onThisHost:
		return Place{}, fmt.Errorf("the page of %s names a repository that is not on this host with https: "+
			"add `git:` with its URL to the entry: %w", root, artifact.ErrUnavailable)
	case !public && !isPlain(u):
		return Place{}, fmt.Errorf("the page of %s names a repository by a URL with a query, dot elements "+
			"or unusual characters: add `git:` with its URL to the entry: %w", root, artifact.ErrUnavailable)
	}

	u.User = nil
	p := Place{URL: u.String(), Root: root}
	if hasDir {
		p.Dir = fields[3]
		if !isDirectory(p.Dir) || !public && !plainPath().MatchString(p.Dir) {
			return Place{}, fmt.Errorf("the page of %s names the directory %.100q, which is not a valid path: %w",
				root, p.Dir, artifact.ErrUnavailable)
		}
	}
	return p, nil
}

// hasUnambiguousHost reports whether git and the [Network] are certain to parse the same host from
// the URL.
func hasUnambiguousHost(u *url.URL) bool {
	host := u.Hostname()
	return knownElem.MatchString(host) && !strings.HasSuffix(host, ".") && u.RawQuery+u.Fragment == ""
}

// isDirectory reports whether dir is a clean relative path that is safe to pass to git.
func isDirectory(dir string) bool {
	return dir == path.Clean(dir) && !path.IsAbs(dir) && !strings.HasPrefix(dir, "..") && dir[0] != '-'
}

func attribute(tag xml.StartElement, name string) string {
	for _, a := range tag.Attr {
		if strings.EqualFold(a.Name.Local, name) {
			return a.Value
		}
	}
	return ""
}
