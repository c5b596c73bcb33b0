package doctor

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/upstream"
	"modmirror/mirror/upstream/git"
	"modmirror/sumdb"
)

// maxResponse is the maximum size of a response. It matches the node's limit for a version list.
const maxResponse = 8 << 20

// checkSources checks all upstreams, checksum databases and private sources of the node.
func (c *checker) checkSources(ctx context.Context) {
	if c.Upstream == "" {
		return
	}
	c.checkPrivateSources(ctx)

	list, err := upstream.Parse(c.Upstream, c.Network)
	if err != nil {
		c.add(Fail, "upstream", "correct --upstream", "%v", err)
		return
	}
	defer list.Close()

	var wg sync.WaitGroup
	if len(list.Entries()) == 0 {
		c.skip("upstream", "--upstream names no module proxy")
	}
	for _, entry := range list.Entries() {
		wg.Go(func() { c.checkModuleProxy(ctx, entry.Below("")) })
	}
	for _, spec := range c.Databases {
		wg.Go(func() { c.checkDatabase(ctx, list, spec) })
	}
	if c.Node.Follow.URL != "" {
		c.checkFollowedMirror(ctx)
	}
	wg.Wait()
}

// checkModuleProxy asks a module proxy for a version list.
func (c *checker) checkModuleProxy(ctx context.Context, endpoint *upstream.Endpoint) {
	escaped, err := module.EscapePath(c.Module)
	if err != nil || c.Node.Private.Modules().IsHidden(c.Module) {
		c.add(Warn, "upstream", "name a public module with --module",
			"%s was not queried: %s is not a public module", endpoint, c.Module)
		return
	}

	path := "/" + escaped + "/@v/list"
	body, err := c.get(ctx, endpoint, path)
	versions := strings.Fields(string(body))
	switch {
	case artifact.IsAbsent(err):
		c.add(Warn, "upstream", "check the path of the URL, or name a module that this upstream has with --module",
			"%s responds, but does not have %s", endpoint, c.Module)
	case err != nil:
		c.addFailedRequest("upstream", "--upstream", err)
	case len(versions) > 0 && module.CanonicalVersion(versions[0]) == "":
		c.addFailedRequest("upstream", "--upstream",
			fmt.Errorf("%s returned no version list: %w", endpoint, artifact.ErrMalformed))
	default:
		c.ok("upstream", "%s lists the versions of %s", endpoint, c.Module)
		c.checkDateHeader(ctx, endpoint, path)
	}
}

// checkDateHeader compares the local clock with the Date header of a server's response, if there is
// one.
func (c *checker) checkDateHeader(ctx context.Context, endpoint *upstream.Endpoint, path string) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	sentAt := time.Now()
	_, header, _ := endpoint.Ask(ctx, path, "", maxResponse) // the caller has already checked this URL
	if date, err := http.ParseTime(header.Get("Date")); err == nil {
		// Some caches keep the origin's Date header and others refresh it, so the server's time is
		// somewhere between Date and Date plus Age.
		age, _ := strconv.ParseUint(header.Get("Age"), 10, 31)
		c.checkClock(endpoint.String(), sentAt, date, date.Add(time.Duration(age)*time.Second))
	}
}

// checkFollowedMirror checks that the mirror given with --follow serves its list of versions.
func (c *checker) checkFollowedMirror(ctx context.Context) {
	endpoint, err := upstream.NewEndpoint(c.Node.Follow.URL, c.Network)
	if err == nil {
		defer endpoint.Close()
		_, err = c.get(ctx, endpoint, "/index")
	}
	if err != nil {
		c.addFailedRequest("upstream", "--follow", err)
		return
	}
	c.ok("upstream", "%s serves its feed", endpoint)
}

// checkDatabase checks that a checksum database serves a signed tree head. Like the node, it uses
// spec.URL if that is set. Otherwise it tries each upstream proxy before contacting the database
// directly.
func (c *checker) checkDatabase(ctx context.Context, list *upstream.List, spec sumdb.Spec) {
	if spec.URL == "" {
		for _, entry := range list.Entries() {
			endpoint := entry.Below("/sumdb/" + spec.Name)
			if _, err := c.get(ctx, endpoint, "/supported"); err == nil && c.checkTreeHead(ctx, endpoint, spec) {
				return
			}
		}
	}

	endpoint, err := upstream.NewEndpoint(cmp.Or(spec.URL, spec.Direct()), c.Network)
	if err != nil {
		c.add(Fail, "sumdb", "correct --sumdb", "%s: %v", spec.Name, err)
		return
	}
	defer endpoint.Close()
	c.checkTreeHead(ctx, endpoint, spec)
}

// checkTreeHead checks that the server provides a tree head signed with the checksum database's
// key. It adds the result to the report, and returns true on success.
func (c *checker) checkTreeHead(ctx context.Context, endpoint *upstream.Endpoint, spec sumdb.Spec) bool {
	signed, err := c.get(ctx, endpoint, "/latest")
	if err != nil {
		c.addFailedRequest("sumdb", "--sumdb", err)
		return false
	}

	tree, err := verifyHead(signed, spec.Key)
	if err != nil {
		c.add(Fail, "sumdb", "check the key in --sumdb; if it is correct, do not trust this source",
			"invalid tree head from %s: %v", endpoint, err)
		return false
	}
	c.ok("sumdb", "%s: valid tree head with %d records from %s", spec.Name, tree.N, endpoint)
	return true
}

func verifyHead(signed []byte, key string) (tlog.Tree, error) {
	verifier, err := note.NewVerifier(key)
	if err != nil {
		return tlog.Tree{}, err
	}
	n, err := note.Open(signed, note.VerifierList(verifier))
	if err != nil {
		return tlog.Tree{}, err
	}
	return tlog.ParseTree([]byte(n.Text))
}

// checkPrivateSources opens the source of each entry in the "private" setting, as the node does at
// startup. It cannot test a fetch, because an entry contains a path pattern rather than a module
// name.
func (c *checker) checkPrivateSources(ctx context.Context) {
	clones, gitErr := git.Open(c.Network.Git)
	if gitErr == nil {
		clones.Close()
	}

	needsGit := c.Direct
	for _, entry := range c.Node.Private {
		sources, err := c.Node.Private.Only(entry.Match).Open(c.Network)
		usesGit := entry.Kind == private.FromGit
		needsGit = needsGit || usesGit
		switch {
		case entry.Kind == private.FromUploads:
			c.ok("private", "%s: accepts uploads, which only a backup can restore", entry.Match)
		case usesGit && gitErr != nil:
			c.skip("private", "%s needs git", entry.Match)
		case err != nil:
			c.add(Fail, "private", "correct the entry, and make its files readable for the node's user", "%v", err)
		}

		for _, s := range sources {
			if !c.isBlocked(ctx, s) {
				c.ok("private", "%s: credential %s; to test a fetch, run modmirror private check MODULE",
					entry.Match, cmp.Or(s.Credential(), "not set"))
			}
			if egress.IsProxied(s.String()) {
				c.ok("private", "%s: requests go through the HTTP proxy, because NO_PROXY lacks the host", entry.Match)
			}
			s.Close()
		}
	}

	switch {
	case !needsGit:
		c.skip("git", "no source uses git")
	case gitErr != nil:
		c.add(Fail, "git", "make git available in the node's PATH", "%v", gitErr)
	default:
		c.ok("git", "a supported version is installed")
	}
}
