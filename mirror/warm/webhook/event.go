package webhook

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/warm/modlist"
)

const (
	maxValues = 200_000 // maximum JSON values per event; a 2-byte value can take 70 bytes in memory
	maxName   = 512     // maximum length of a repository or tag name, in bytes
)

// event is the union of the push event formats of all supported git hosts.
type event struct {
	Ref, After string // GitHub, Gitea, GitLab
	Project    struct {
		WebURL string `json:"web_url"` // GitLab
	}
	Repository struct {
		HTMLURL string                               `json:"html_url"` // GitHub, Gitea
		Links   struct{ HTML struct{ Href string } } // Bitbucket Cloud
		Slug    string                               // Bitbucket Data Center
		Project struct{ Key string }
	}
	Push struct { // Bitbucket Cloud
		Changes []struct{ New struct{ Type, Name string } }
	}
	// Changes is an array of updated refs in events from Bitbucket Data Center. It is decoded
	// later, because other hosts send an object under the same key.
	Changes json.RawMessage
}

// parseEvent returns the module path of the repository's root and the tags that were pushed. By
// default, the module path is the host and path of the repository's web page. If a template is
// given, it is used instead, with {path} replaced by the repository's path and {name} by the last
// element of that path. For events other than a push, root is "".
func parseEvent(body []byte, template string) (root string, tags []string, err error) {
	if bytes.HasPrefix(body, []byte("payload=")) { // GitHub's default encoding
		form, _ := url.ParseQuery(string(body)) // a malformed payload is rejected as invalid JSON below
		body = []byte(form.Get("payload"))
	}
	if bytes.Count(body, []byte(",")) > maxValues {
		return "", nil, fmt.Errorf("the event has more than %d values", maxValues)
	}

	var e event
	if err := json.Unmarshal(body, &e); err != nil {
		return "", nil, fmt.Errorf("the body is not a push event in JSON: %w", err)
	}
	isPush := e.Ref != "" || len(e.Push.Changes) > 0 || bytes.HasPrefix(e.Changes, []byte("["))
	if !isPush {
		return "", nil, nil
	}

	tags = e.tags()
	if len(tags) > maxWaiting {
		return "", nil, fmt.Errorf("the event has more than %d tags; push fewer at a time", maxWaiting)
	}

	// Bitbucket Data Center sends only a project key and a slug. The other hosts send a URL.
	host := ""
	repo := strings.ToLower(e.Repository.Project.Key) + "/" + e.Repository.Slug
	webPage := cmp.Or(e.Repository.HTMLURL, e.Project.WebURL, e.Repository.Links.HTML.Href)
	if u, err := url.Parse(webPage); err == nil && u.Host != "" {
		host, repo = strings.ToLower(u.Hostname()), strings.Trim(u.Path, "/")
	}
	if len(host)+len(repo)+len(template) > maxName {
		return "", nil, fmt.Errorf("the name of the repository, with ?module=, is longer than %d bytes", maxName)
	}

	root = strings.NewReplacer("{path}", repo, "{name}", path.Base(repo)).Replace(cmp.Or(template, host+"/{path}"))
	if module.CheckPath(root) != nil {
		// Without tags there is nothing to fetch, so don't report an error. Git hosts disable
		// webhooks that fail often.
		if len(tags) == 0 {
			return "", nil, nil
		}
		return "", nil, fmt.Errorf("%q is not a module path; add ?module=HOST/{path} to the URL of the webhook", root)
	}
	return root, tags, nil
}

// tags returns the names of the tags that the push created or moved.
func (e *event) tags() (tags []string) {
	add := func(ref, commit string) {
		isDeleted := strings.Trim(commit, "0") == "" // a deleted ref has an all-zero hash
		if tag, ok := strings.CutPrefix(ref, "refs/tags/"); ok && !isDeleted {
			tags = append(tags, tag)
		}
	}

	add(e.Ref, e.After)
	for _, c := range e.Push.Changes {
		if c.New.Type == "tag" {
			tags = append(tags, c.New.Name)
		}
	}

	var changes []struct{ RefID, ToHash string }
	if json.Unmarshal(e.Changes, &changes) == nil {
		for _, c := range changes {
			add(c.RefID, c.ToHash)
		}
	}
	return tags
}

// versionsOf returns the module versions that a tag can stand for (go.dev/ref/mod#vcs-version), the
// likeliest first.
func versionsOf(root, tag string) []module.Version {
	if len(tag) > maxName {
		return nil
	}

	dir, version := path.Split(tag)
	modPath := strings.TrimSuffix(root+"/"+dir, "/")
	candidates := []module.Version{{Path: modPath, Version: version}}
	if modlist.Check(candidates[0]) != nil {
		// From v2 on, a version needs either a path suffix such as /v2, or +incompatible.
		candidates[0].Path += "/" + semver.Major(version)
		if dir == "" {
			candidates = append(candidates, module.Version{Path: root, Version: version + "+incompatible"})
		}
	}
	return slices.DeleteFunc(candidates, func(mv module.Version) bool { return modlist.Check(mv) != nil })
}
