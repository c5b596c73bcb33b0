package setup

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/store/bucket/s3"
	"modmirror/sumdb/own"
)

// Answers describes a new mirror. Each field is a flag of modmirror init, and "" means none.
type Answers struct {
	Name, Nodes               string
	Cert, Key, TrustedProxies string
	Private                   Private
	SignIn                    SignIn
	Bucket                    Bucket
	OwnSumDB                  string
	Advisories, Contact       string
}

// Private says where private modules come from.
type Private struct{ GitHost, TokenFile, OldProxy, OldProxyTokenFile string }

// SignIn describes the OIDC provider for people.
type SignIn struct{ Issuer, ClientID, SecretFile, Own, Readers, Admins string }

// Bucket describes the bucket for the continuous backup.
type Bucket struct{ URL, Endpoint, Region, AccessKeyFile, SecretKeyFile string }

// DefaultAdvisories is OSV's feed for Go. It includes the OpenSSF's list of malicious packages.
const DefaultAdvisories = "https://osv-vulnerabilities.storage.googleapis.com/Go/all.zip"

// question is one flag, and the prompt that asks for it.
type question struct {
	flag     string
	value    *string
	text     string             // the flag's help and the prompt; `word` names the value
	check    func(string) error // nil: only the complete settings are checked
	after    string             // the question applies only if this flag has a value
	required bool               // if it applies
	fallback string             // the default
}

func (a *Answers) questions() []question {
	p, s, b := &a.Private, &a.SignIn, &a.Bucket
	return []question{
		{flag: "name", value: &a.Name, required: true, check: checkHost,
			text: "`host` name that clients will use, such as goproxy.example.com"},
		{flag: "nodes", value: &a.Nodes, required: true, check: checkNodes,
			text: "`hosts` that run the mirror, with commas: one, or at least three"},
		{flag: "listen-cert", value: &a.Cert, check: checkFile,
			text: "PEM `file` with the certificate chain for HTTPS"},
		{flag: "listen-key", value: &a.Key, after: "listen-cert", required: true, check: checkFile,
			text: "PEM `file` with the private key of the certificate"},
		{flag: "trusted-proxies", value: &a.TrustedProxies, check: checkProxies,
			text: "`addresses` of load balancers in front of the nodes"},

		{flag: "git-host", value: &p.GitHost, check: checkGitHost,
			text: "`prefix` of your private modules, such as git.example.com or github.com/acme"},
		{flag: "git-token-file", value: &p.TokenFile, after: "git-host", check: checkFile,
			text: "`file` with a token that can read their repositories"},
		{flag: "old-proxy", value: &p.OldProxy, after: "git-host", check: checkURL,
			text: "`URL` of the proxy that serves them today; it is asked before git"},
		{flag: "old-proxy-token-file", value: &p.OldProxyTokenFile, after: "old-proxy", check: checkFile,
			text: "`file` with a token for that proxy"},

		{flag: "signin-issuer", value: &s.Issuer, after: "git-host", check: checkURL,
			text: "`URL` of the OIDC provider with which developers sign in"},
		{flag: "signin-client-id", value: &s.ClientID, after: "signin-issuer", required: true,
			text: "client `id` of the mirror at the provider"},
		{flag: "signin-secret-file", value: &s.SecretFile, after: "signin-issuer", check: checkFile,
			text: "`file` with the client secret"},
		{flag: "signin-own", value: &s.Own, after: "signin-issuer", check: checkYesNo, fallback: "no",
			text: "`yes|no`: only people of your company have accounts at the provider"},
		{flag: "signin-readers", value: &s.Readers, after: "signin-issuer", required: true, check: checkClaim,
			text: "`claim=value` of the people who may read private modules, such as groups=developers"},
		{flag: "signin-admins", value: &s.Admins, after: "signin-issuer", check: checkClaim,
			text: "`claim=value` of the people who administer the mirror"},

		{flag: "bucket", value: &b.URL, check: checkBucket,
			text: "`s3://NAME/PREFIX` for a continuous backup"},
		{flag: "bucket-endpoint", value: &b.Endpoint, after: "bucket", check: checkURL,
			text: "`URL` of the S3 server, unless it is Amazon's"},
		{flag: "bucket-region", value: &b.Region, after: "bucket", text: "`region` of the bucket"},
		{flag: "bucket-access-key-file", value: &b.AccessKeyFile, after: "bucket", check: checkFile,
			text: "`file` with the access key id, unless the machines have a role"},
		{flag: "bucket-secret-key-file", value: &b.SecretKeyFile, after: "bucket-access-key-file", required: true,
			check: checkFile, text: "`file` with the secret key"},

		{flag: "own-sumdb", value: &a.OwnSumDB, check: checkDatabase,
			text: "unused `name` for your own checksum database, such as sum.example.com; " +
				"without a bucket, every client must change GOSUMDB after a restore"},
		{flag: "advisories", value: &a.Advisories, fallback: DefaultAdvisories,
			text: "`feed` of advisories whose malicious versions the first policy refuses, or off"},
		{flag: "contact", value: &a.Contact, text: "`address` that developers see when the policy refuses a version"},
	}
}

// Flags declares a flag for each answer.
func (a *Answers) Flags(fs *pflag.FlagSet) {
	config.Group(fs, "Answers", func(fs *pflag.FlagSet) {
		for _, q := range a.questions() {
			fs.StringVar(q.value, q.flag, q.fallback, q.text)
		}
	})
}

// applies reports whether the earlier answers leave room for q.
func (a *Answers) applies(q question) bool {
	return q.after == "" || slices.ContainsFunc(a.questions(), func(earlier question) bool {
		return earlier.flag == q.after && *earlier.value != ""
	})
}

func (q question) isAnswered() bool { return *q.value != "" && *q.value != q.fallback }

func (q question) validate() error {
	switch value := *q.value; {
	case value == "" && q.required:
		return errors.New("a value is needed")
	case strings.ContainsFunc(value, func(r rune) bool { return !unicode.IsPrint(r) }):
		return errors.New("the value has a line break or another invisible character")
	case value == "" || q.check == nil:
		return nil
	}
	return q.check(*q.value)
}

// validate names all wrong and missing answers at once, so that one more attempt is enough.
func (a *Answers) validate() error {
	var wrong []string
	for _, q := range a.questions() {
		if !a.applies(q) {
			if q.isAnswered() {
				wrong = append(wrong, fmt.Sprintf("--%s needs --%s", q.flag, q.after))
			}
		} else if err := q.validate(); err != nil {
			wrong = append(wrong, fmt.Sprintf("--%s: %v", q.flag, err))
		}
	}
	if len(wrong) > 0 {
		return config.Errorf("%s; see modmirror init --help", strings.Join(wrong, "; "))
	}
	if sameServer(a.Private.OldProxy, a.URL()) {
		return config.Errorf("--old-proxy is the address that clients will use for the mirror, which would then " +
			"ask itself: give the old proxy's own host name or IP address")
	}
	if a.Private.GitHost != "" && a.Cert == "" && a.TrustedProxies == "" {
		return config.Errorf("private modules need HTTPS, because the go command sends no token over HTTP: " +
			"add --listen-cert and --listen-key, or --trusted-proxies if a load balancer has the certificate")
	}
	return nil
}

// Hosts returns the machines. The first one creates the cluster.
func (a *Answers) Hosts() []string { return splitList(strings.ToLower(a.Nodes)) }

// URL returns the address for clients.
func (a *Answers) URL() string {
	switch {
	case a.TrustedProxies != "":
		return "https://" + a.Name
	case a.Cert != "":
		return "https://" + a.Name + ":3000"
	}
	return "http://" + a.Name + ":3000"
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

func splitList(s string) []string { return strings.Fields(strings.ReplaceAll(s, ",", " ")) }

var hostName = regexp.MustCompile(`^(?i)[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$`)

func checkHost(s string) error {
	if len(s) > 253 || !hostName.MatchString(s) {
		return fmt.Errorf("%.300q is no host name: write it without a scheme or a port, as in a.example.com", s)
	}
	return nil
}

func checkNodes(s string) error {
	hosts := splitList(strings.ToLower(s))
	for i, host := range hosts {
		if err := checkHost(host); err != nil {
			return err
		}
		if slices.Contains(hosts[:i], host) {
			return fmt.Errorf("%s appears twice", host)
		}
	}
	if len(hosts) == 0 || len(hosts) == 2 {
		return errors.New("name one machine, or at least three: two stop storing new versions when either fails")
	}
	return nil
}

func checkFile(name string) error {
	_, err := readText(name)
	return err
}

func checkProxies(s string) error {
	_, err := fairshare.ParseProxies(splitList(s))
	return err
}

// sharedHosts have the public modules of many owners.
var sharedHosts = []string{"github.com", "gitlab.com", "bitbucket.org", "codeberg.org"}

// checkGitHost takes one literal host, because the token goes to every host that matches.
func checkGitHost(s string) error {
	host, path, _ := strings.Cut(strings.ToLower(s), "/")
	if checkHost(host) != nil || !strings.Contains(host, ".") || strings.ContainsAny(path, ", ") {
		return fmt.Errorf("%.300q: want the start of one module path, such as git.example.com or github.com/acme", s)
	}
	if slices.Contains(sharedHosts, host) && strings.Trim(path, "/*.") == "" {
		return fmt.Errorf("all public modules of %s would count as private: add your organisation, as in %[1]s/acme", host)
	}
	return nil
}

func checkURL(s string) error {
	if u, err := url.Parse(s); err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" {
		return errors.New("want a URL that begins with https://")
	}
	return nil
}

func checkYesNo(s string) error {
	if s != "yes" && s != "no" {
		return errors.New("want yes or no")
	}
	return nil
}

func checkClaim(s string) error {
	if name, value, _ := strings.Cut(s, "="); name == "" || value == "" {
		return errors.New("want a claim and its value, such as groups=developers")
	}
	return nil
}

func checkBucket(s string) error {
	_, err := s3.ParseAddress(s)
	return err
}

// checkDatabase takes no name with a path, because the name is also that of the key file.
func checkDatabase(s string) error {
	if err := checkHost(s); err != nil {
		return err
	}
	return own.CheckName(s)
}
