package setup

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
)

// Answers describes a new mirror. Each field corresponds to a flag of "modmirror init". An empty
// field means that the option is not used.
type Answers struct {
	Name, Listen        string
	Nodes               []string
	Cert, Key           string
	TrustedProxies      []string
	Upstream            []string
	Private             Private
	SignIn              SignIn
	Bucket              Bucket
	Backup              string
	OwnSumDB            string
	Advisories, Contact string

	given map[string]bool // the flags that the operator has set, even if to "none"
}

// Private holds the operator's answers about where to fetch private modules.
type Private struct {
	GitHosts, TokenFiles        []string
	OldProxy, OldProxyTokenFile string
}

// SignIn describes the OIDC provider that developers use to sign in.
type SignIn struct {
	Issuer, ClientID, SecretFile string

	Own             string   // "yes" if only the company's own people have accounts at the provider
	Readers, Admins []string // claims that grant each role, such as groups=developers
}

// Bucket describes the bucket for the continuous backup.
type Bucket struct{ URL, Endpoint, Region, AccessKeyFile, SecretKeyFile string }

// DefaultAdvisories is OSV's feed for Go. It includes the OpenSSF's list of malicious packages.
const DefaultAdvisories = "https://osv-vulnerabilities.storage.googleapis.com/Go/all.zip"

// Flags declares a flag for each answer, and sets the defaults.
func (a *Answers) Flags(fs *pflag.FlagSet) {
	a.given = map[string]bool{}
	config.Group(fs, "Answers", func(fs *pflag.FlagSet) {
		for _, q := range a.questions() {
			q.reset()
			fs.Var(&answerFlag{question: q, given: a.given}, q.flag, q.text)
		}
	})
}

// applies reports whether q must be asked, given the earlier answers.
func (a *Answers) applies(q question) bool {
	return q.dependsOn == "" || slices.ContainsFunc(a.questions(), func(earlier question) bool {
		return earlier.flag == q.dependsOn && earlier.isAnswered()
	})
}

// validate reports all invalid and missing answers together, so that the operator can fix them in
// one go.
func (a *Answers) validate() error {
	var problems []string
	for _, q := range a.questions() {
		if !a.applies(q) {
			if q.isAnswered() {
				problems = append(problems, fmt.Sprintf("--%s needs --%s", q.flag, q.dependsOn))
			}
		} else if err := q.validate(); err != nil {
			problems = append(problems, fmt.Sprintf("--%s: %v", q.flag, err))
		}
	}
	if len(problems) > 0 {
		return config.Errorf("%s; see modmirror init --help", strings.Join(problems, "; "))
	}

	sources := map[string][]string{"old-proxy": {a.Private.OldProxy}, "upstream": proxiesOf(a.Upstream)}
	for flag, urls := range sources {
		if slices.ContainsFunc(urls, func(u string) bool { return sameServer(u, a.URL()) }) {
			return config.Errorf("--%s is the address that clients will use for the mirror, which would then "+
				"fetch from itself: give the other proxy's own host name or IP address", flag)
		}
	}

	if len(a.Private.GitHosts) > 0 && a.Cert == "" && len(a.TrustedProxies) == 0 {
		return config.Errorf("private modules need HTTPS, because the go command sends no token over HTTP: " +
			"add --listen-cert and --listen-key, or --trusted-proxies if a load balancer has the certificate")
	}
	return nil
}

// Hosts returns the host names of the nodes. The first host creates the cluster.
func (a *Answers) Hosts() []string { return splitList(strings.ToLower(strings.Join(a.Nodes, ","))) }

// Port returns the client port of the nodes.
func (a *Answers) Port() string {
	return strings.TrimPrefix(strings.TrimPrefix(cmp.Or(a.Listen, "3000"), "0.0.0.0"), ":")
}

// URL returns the URL at which clients will reach the mirror.
func (a *Answers) URL() string {
	name := strings.ToLower(a.Name)
	switch {
	case len(a.TrustedProxies) > 0:
		return "https://" + name
	case a.Cert != "":
		return strings.TrimSuffix("https://"+name+":"+a.Port(), ":443")
	}
	return strings.TrimSuffix("http://"+name+":"+a.Port(), ":80")
}

// sameServer reports whether two URLs have the same host and port.
func sameServer(a, b string) bool {
	return hostAndPort(a) == hostAndPort(b)
}

var defaultPorts = map[string]string{"http": "80", "https": "443"}

// hostAndPort returns the HOST:PORT of a URL in lower case. It returns a malformed URL unchanged.
func hostAndPort(rawURL string) string {
	u, err := url.Parse(rawURL)
	if err != nil {
		return rawURL
	}
	return strings.ToLower(u.Hostname()) + ":" + cmp.Or(u.Port(), defaultPorts[u.Scheme])
}
