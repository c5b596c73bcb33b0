package setup

import (
	"fmt"
	"slices"
	"strings"

	"modmirror/cmd/internal/config"
)

// sharedHosts lists the public hosting services, where modules of many different owners live.
var sharedHosts = []string{"github.com", "gitlab.com", "bitbucket.org", "codeberg.org", "dev.azure.com", "git.sr.ht"}

// webPage matches the URL of an organisation's web page, which an operator might paste from a
// browser. Such a URL is never a module path.
var webPage = config.LazyRegexp(`^www\.(github|gitlab|bitbucket)\.|^github\.com/orgs/|^gitlab\.com/groups/|/-/`)

// checkGitHost validates a private module prefix. The host must not contain a wildcard, because the
// git token would be sent to every matching host.
func checkGitHost(s string) error {
	host, path, _ := strings.Cut(strings.ToLower(s), "/")
	if checkHost(host) != nil || !strings.Contains(host, ".") || webPage().MatchString(host+"/"+path) {
		return fmt.Errorf("%.300q: want the start of one module path, such as git.example.com or github.com/acme", s)
	}

	if slices.Contains(sharedHosts, host) && strings.Trim(path, "/*.") == "" {
		return fmt.Errorf("all public modules of %s would count as private: add your organisation, as in %[1]s/acme",
			host)
	}
	return nil
}

// checkTokenFiles checks that there is one valid token file, or "none", for each prefix in
// p.GitHosts. A single file is enough if all prefixes are on the same host.
func (p *Private) checkTokenFiles(files []string) error {
	hosts := map[string]bool{}
	for _, prefix := range p.GitHosts {
		host, _, _ := strings.Cut(strings.ToLower(prefix), "/")
		hosts[host] = true
	}

	isForAll := len(files) == 1 && (len(hosts) == 1 || meansNo(files[0]))
	if len(files) != len(p.GitHosts) && !isForAll {
		return fmt.Errorf("a token must go to its own host only: name a file, or none, for each of %s, in this order",
			strings.Join(p.GitHosts, ", "))
	}

	for _, file := range files {
		if meansNo(file) {
			continue
		}
		if err := checkSecret(file); err != nil {
			return err
		}
	}
	return nil
}

// Entry pairs a private module prefix with its git token. It becomes one item of the "private"
// setting in the generated configuration.
type Entry struct {
	Match     string
	TokenFile string // path of the token file given by the operator, if any
	TokenName string // name of that file's copy in the setup directory
}

// Entries returns the entries of the "private" setting, one for each prefix in p.GitHosts. It is
// used by the settings file template, and assumes that p has been validated.
func (p Private) Entries() (all []Entry) {
	for i, prefix := range p.GitHosts {
		e := Entry{Match: prefix, TokenName: "git-token"}
		// A single token file applies to all prefixes. Without token files, the index is -1.
		tokenIndex := min(i, len(p.TokenFiles)-1)
		if tokenIndex >= 0 && !meansNo(p.TokenFiles[tokenIndex]) {
			e.TokenFile = p.TokenFiles[tokenIndex]
		}
		if tokenIndex > 0 {
			e.TokenName += fmt.Sprint("-", tokenIndex+1)
		}

		all = append(all, e)
	}
	return all
}
