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

// SignIn describes the OIDC provider with which developers sign in.
type SignIn struct {
	Issuer, ClientID, SecretFile, Own string
	Readers, Admins                   []string
}

// Bucket describes the bucket for the continuous backup.
type Bucket struct{ URL, Endpoint, Region, AccessKeyFile, SecretKeyFile string }

// DefaultAdvisories is OSV's feed for Go. It includes the OpenSSF's list of malicious packages.
const DefaultAdvisories = "https://osv-vulnerabilities.storage.googleapis.com/Go/all.zip"

func (a *Answers) questions() []question {
	p, s, b := &a.Private, &a.SignIn, &a.Bucket
	return []question{
		{flag: "name", value: &a.Name, required: true, check: checkName,
			text: "`host` name that clients will use, such as goproxy.example.com"},
		{flag: "nodes", list: &a.Nodes, split: splitList, required: true, check: checkHost, checkAll: checkNodes,
			text: "`hosts` that run the mirror, with commas: one, or at least three"},
		{flag: "listen-cert", value: &a.Cert, isPath: true, check: checkFile,
			text: "PEM `file` with the certificate chain for HTTPS"},
		{flag: "listen-key", value: &a.Key, dependsOn: "listen-cert", required: true, isPath: true, check: checkFile,
			text: "PEM `file` with the private key of the certificate"},
		{flag: "listen", value: &a.Listen, fallback: "3000", no: "3000", check: a.checkListen,
			text: "`port` on which the nodes serve clients, such as 443"},
		{flag: "trusted-proxies", list: &a.TrustedProxies, split: splitList, check: checkProxy,
			text: "`addresses` of load balancers in front of the nodes"},
		{flag: "upstream", list: &a.Upstream, split: splitList, keepsNo: true, checkAll: checkUpstream,
			text: "`URLs` of module proxies to fetch from, as in GOPROXY, in place of the public one"},

		{flag: "git-host", list: &p.GitHosts, split: splitList, check: checkGitHost,
			text: "`prefixes` of your private modules, with commas, such as git.example.com,github.com/acme"},
		{flag: "git-token-file", list: &p.TokenFiles, split: splitFiles, dependsOn: "git-host", isPath: true,
			keepsNo: true, checkAll: p.checkTokenFiles,
			text: "`files` with tokens that can read their repositories: for each prefix a file, or none"},
		{flag: "old-proxy", value: &p.OldProxy, dependsOn: "git-host", check: checkURL,
			text: "`URL` of the proxy that serves them today; it is asked before git"},
		{flag: "old-proxy-token-file", value: &p.OldProxyTokenFile, dependsOn: "old-proxy", isPath: true,
			check: checkSecret, text: "`file` with a token for that proxy"},

		{flag: "signin-issuer", value: &s.Issuer, dependsOn: "git-host", check: checkIssuer,
			text: "`URL` of the OIDC provider with which developers sign in"},
		{flag: "signin-client-id", value: &s.ClientID, dependsOn: "signin-issuer", required: true,
			text: "client `id` of the mirror at the provider"},
		{flag: "signin-secret-file", value: &s.SecretFile, dependsOn: "signin-issuer", isPath: true, check: checkSecret,
			text: "`file` with the client secret"},
		{flag: "signin-own", value: &s.Own, dependsOn: "signin-issuer", check: checkYesNo,
			fallback: "no", no: "no", yes: "yes",
			text: "`yes|no`: only people of your company have accounts at the provider"},
		{flag: "signin-readers", list: &s.Readers, split: splitClaims, dependsOn: "signin-issuer", required: true,
			check: checkClaim,
			text:  "`claim=value` of the people who may read private modules, such as groups=developers; repeatable"},
		{flag: "signin-admins", list: &s.Admins, split: splitClaims, dependsOn: "signin-issuer", check: checkClaim,
			text: "`claim=value` of the people who administer the mirror; repeatable"},

		{flag: "bucket", value: &b.URL, check: checkBucket,
			text: "`s3://NAME/PREFIX` for a continuous backup"},
		{flag: "bucket-endpoint", value: &b.Endpoint, dependsOn: "bucket", check: checkURL,
			text: "`URL` of the S3 server, unless it is Amazon's"},
		{flag: "bucket-region", value: &b.Region, dependsOn: "bucket", text: "`region` of the bucket"},
		{flag: "bucket-access-key-file", value: &b.AccessKeyFile, dependsOn: "bucket", isPath: true, check: checkSecret,
			text: "`file` with the access key id, unless the machines have a role"},
		{flag: "bucket-secret-key-file", value: &b.SecretKeyFile, dependsOn: "bucket-access-key-file", required: true,
			isPath: true, check: checkSecret, text: "`file` with the secret key"},
		{flag: "backup", value: &a.Backup, check: checkBackup,
			text: "`directory` on each machine for a nightly backup and a weekly drill, such as a disk at /backup"},

		{flag: "own-sumdb", value: &a.OwnSumDB, check: checkDatabase,
			text: "unused `name` for your own checksum database, such as sum.example.com; " +
				"without a bucket, every client must change GOSUMDB after a restore"},
		{flag: "advisories", value: &a.Advisories, fallback: DefaultAdvisories, yes: DefaultAdvisories, no: "off",
			text: "`feed` of advisories whose malicious versions the first policy refuses, or off"},
		{flag: "contact", value: &a.Contact, text: "`address` that developers see when the policy refuses a version"},
	}
}

// Flags declares a flag for each answer, and sets the defaults.
func (a *Answers) Flags(fs *pflag.FlagSet) {
	a.given = map[string]bool{}
	config.Group(fs, "Answers", func(fs *pflag.FlagSet) {
		for _, q := range a.questions() {
			q.reset()
			fs.Var(&answerFlag{q, a.given}, q.flag, q.text)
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
	var wrong []string
	for _, q := range a.questions() {
		if !a.applies(q) {
			if q.isAnswered() {
				wrong = append(wrong, fmt.Sprintf("--%s needs --%s", q.flag, q.dependsOn))
			}
		} else if err := q.validate(); err != nil {
			wrong = append(wrong, fmt.Sprintf("--%s: %v", q.flag, err))
		}
	}
	if len(wrong) > 0 {
		return config.Errorf("%s; see modmirror init --help", strings.Join(wrong, "; "))
	}

	sources := map[string][]string{"old-proxy": {a.Private.OldProxy}, "upstream": proxiesOf(a.Upstream)}
	for flag, urls := range sources {
		if slices.ContainsFunc(urls, func(u string) bool { return sameServer(u, a.URL()) }) {
			return config.Errorf("--%s is the address that clients will use for the mirror, which would then "+
				"ask itself: give the other proxy's own host name or IP address", flag)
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
	server := func(s string) string {
		u, err := url.Parse(s)
		if err != nil {
			return s
		}
		port := cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme])
		return strings.ToLower(u.Hostname()) + ":" + port
	}
	return server(a) == server(b)
}
