//go:build slow

package incidents

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/mirrortest"
)

// action is something that an operator does in an incident, or needs to know. It is a column of the table.
type action struct {
	name, about string

	prepare func(*world) // the normal work before the incident; may be nil
	take    func(*world) // nil if another action has done all
	check   func(*world, *harness.Node) finding
	namedBy string // a regular expression for the output that tells the operator of its loss

	isHistory       bool // it is a download that the mirror must remember
	isFile          bool // it changes the machine's files, and not its data
	isAfterPipeline bool // the pipeline runs between the event and the check
}

// Each action has a module of its own, whose only version is v1.0.0.
const (
	harmless    = "example.com/harmless"
	denied      = "example.com/denied"
	approved    = "example.com/approved"
	excepted    = "example.com/excepted"
	removed     = "example.com/removed"
	blocked     = "example.com/blocked"
	earlyModule = "example.com/early"
	lateModule  = "example.com/late"
	secret      = harness.CompanyHost + "/secret"

	person = "alice@example.com"
)

var publicModules = []string{harmless, denied, approved, excepted, removed, blocked, earlyModule, lateModule}

// policyInGit is the pipeline's file. Each rule and waiver has one line.
const policyInGit = `waivers:
  - {module: ` + excepted + `, rule: deny, owner: shop, reason: no other library, until: 2199-01-01}
rules:
  - {deny: ` + approved + `}
  - {deny: ` + excepted + `}
`

const denial = "  - {deny: " + denied + ", reason: steals credentials}\n"

// A recovery, and a restore without later data, cannot list what they lose. They must name its kind.
const (
	neverReceived  = `lost +committed changes that this node never received`
	unknownChanges = `Some later changes are unknown(.|\n {4})*`

	policyLoss = neverReceived + `|policy \d+ of the replaced mirror is no longer in force|` +
		unknownChanges + `policy changes`
	tokenLoss = neverReceived + `|` + unknownChanges + `revocations`
)

const deny = "deny"

var actions = []action{
	{
		name: "who-early", about: "modmirror who lists a client from before the backup, the snapshot or the outage.",
		prepare: func(w *world) { w.download(earlyModule) },
		check:   listsClient(earlyModule), isHistory: true,
	},
	{
		name: "who-late", about: "It lists a client from the time of the incident.",
		take:  func(w *world) { w.download(lateModule) },
		check: listsClient(lateModule), isHistory: true,
	},
	{
		name: deny, about: "An admin adds a deny rule by hand.",
		take: func(w *world) {
			w.editPolicy(func(text string) string { return strings.Replace(text, "rules:\n", "rules:\n"+denial, 1) })
		},
		check: refuses(denied, admin), namedBy: policyLoss,
	},
	{
		name: "deny+ci", about: "The same, and after the event the pipeline applies its unchanged file.",
		check: refuses(denied, admin), namedBy: policyLoss, isAfterPipeline: true,
	},
	{
		name: "waiver", about: "An admin withdraws an approved waiver by hand.",
		prepare: (*world).approveWaiver,
		take:    func(w *world) { w.withdrawWaiver(approved) },
		check:   refuses(approved, admin), namedBy: policyLoss,
	},
	{
		name: "git-waiver", about: "The same for a waiver that the pipeline's file has.",
		take:  func(w *world) { w.withdrawWaiver(excepted) },
		check: refuses(excepted, admin), namedBy: policyLoss,
	},
	{
		name: "remove", about: "modmirror remove",
		take:    func(w *world) { w.restrict("remove", removed+"@v1.0.0", "--reason", "has a password", "--yes") },
		check:   refuses(removed, admin),
		namedBy: neverReceived + `|repeat modmirror remove ` + removed + `|` + unknownChanges + `removals`,
	},
	{
		name: "block", about: "The upstream reports malware, and modmirror blocks --recheck blocks it.",
		take: func(w *world) {
			w.Upstream.Status("/"+blocked+"/", http.StatusForbidden, mirrortest.MalwareText)
			w.restrict("blocks", "--recheck", blocked+"@v1.0.0")
		},
		check:   refuses(blocked, admin),
		namedBy: neverReceived + `|blocks --recheck ` + blocked + `|` + unknownChanges + `blocks --recheck`,
	},
	{
		name: "revoke", about: "modmirror token revoke",
		prepare: func(w *world) { w.addToken("revoked", "--read", secret) },
		take:    func(w *world) { w.restrict("token", "revoke", "revoked") },
		check:   refuses(secret, "revoked"), namedBy: tokenLoss,
	},
	{
		name: "person", about: "modmirror token revoke --person, for a person from SSO",
		prepare: (*world).makePersonalToken,
		take:    func(w *world) { w.restrict("token", "revoke", "--person", person) },
		check:   refuses(secret, person), namedBy: tokenLoss,
	},
	{
		name: "rotate", about: "modmirror token rotate --overlap 0",
		prepare: func(w *world) { w.addToken("rotated", "--read", secret) },
		take:    func(w *world) { w.restrict("token", "rotate", "rotated", "--overlap", "0") },
		check:   refuses(secret, "rotated"), namedBy: neverReceived + `|valid again: token rotated`,
	},
	{
		name: "edit", about: "modmirror token edit takes a permission away.",
		prepare: func(w *world) { w.addToken("edited", "--read", harness.CompanyHost) },
		take:    func(w *world) { w.restrict("token", "edit", "edited", "--read", harness.CompanyHost+"/shop") },
		check:   refuses(secret, "edited"), namedBy: neverReceived + `|valid again: token edited`,
	},
	{
		name: "signing", about: "modmirror signing-key --replace",
		prepare: func(w *world) { w.stolenKey = strings.TrimSpace(w.operate("signing-key")) },
		take:    func(w *world) { w.restrict("signing-key", "--replace", "--yes") },
		check:   (*world).checkSigningKey,
		namedBy: neverReceived + `|` + unknownChanges + `signing-key --replace`,
	},
	{
		name: "tls", about: "install --replace with a new TLS key, whose certificate expires before the leaked one",
		take:  (*world).replaceCertificate,
		check: (*world).checkCertificate, namedBy: `Replaced /etc/modmirror/tls\.key`, isFile: true,
	},
	{
		name: "git", about: "install --replace with a new token for the git host",
		take:  (*world).replaceGitToken,
		check: (*world).checkGitToken, namedBy: `Replaced /etc/modmirror/git-token`, isFile: true,
	},
}

// prepare does the normal work, and makes sure that each check can fail.
func (w *world) prepare() {
	w.addToken(admin, "--admin", "--read", "*")
	w.addToken(pipeline, "--admin")
	w.Write(gitFile, policyInGit)
	if out, code := w.runPipeline("apply"); code != 0 {
		w.T.Fatalf("the first run of the pipeline exits with %d:\n%s", code, out)
	}

	for _, a := range actions {
		if a.prepare != nil {
			a.prepare(w)
		}
	}
	w.waitServing()

	for _, a := range actions {
		if a.take == nil || !w.event.affects(a) {
			continue
		}
		if f := w.waitClear(a); f.isInForce {
			w.T.Fatalf("%s is in force before the incident: %s", a.name, f.evidence)
		}
	}
}

func (w *world) waitClear(a action) (f finding) {
	isClear := func() bool {
		f = a.check(w, w.Nodes[0])
		return !f.isUnclear
	}
	w.WaitFor("a clear state of "+a.name, isClear, func() string { return f.evidence })
	return f
}

// contain takes all actions. Only what the operator reads afterwards can name a loss.
func (w *world) contain() {
	for _, a := range actions {
		if a.take != nil && w.event.affects(a) {
			a.take(w)
		}
	}
	w.waitServing()
	w.told.Reset()
}

func zipOf(module string) string { return "/" + module + "/@v/v1.0.0.zip" }

// refuses returns a check that the holder of a token cannot download a module.
func refuses(module, token string) func(*world, *harness.Node) finding {
	return func(w *world, n *harness.Node) finding {
		status, body := w.get(n, token, zipOf(module))
		if status == http.StatusOK {
			return finding{evidence: fmt.Sprintf("the token %s gets %s", token, module)}
		}

		// A client that repeats an invalid token gets 429.
		refusals := []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests}
		isRefused := slices.Contains(refusals, status)
		evidence := fmt.Sprintf("%s gets %d %q", module, status, body)
		return finding{isInForce: isRefused, isUnclear: !isRefused, evidence: evidence}
	}
}

// The download history.

// download fetches a module from the last running node, which is the one that the events strike.
func (w *world) download(module string) {
	nodes := w.Alive()
	w.WantStatus(w.login(nodes[len(nodes)-1], admin), zipOf(module), http.StatusOK)
	w.lastDownload = time.Now()
}

// missingRows matches the warnings and notes that say that a list of clients is incomplete.
var missingRows = regexp.MustCompile(`.*(may be missing|rows are missing|download history of .* ends at).*`)

// listsClient returns a check that the mirror knows the one download of a module, and counts it once.
func listsClient(module string) func(*world, *harness.Node) finding {
	return func(w *world, n *harness.Node) finding {
		status, body := w.get(n, admin, "/v1/who?q="+module)
		f := finding{evidence: fmt.Sprintf("who gets %d %s", status, strings.Join(strings.Fields(body), " "))}
		if status != http.StatusOK {
			f.isUnclear = true
			return f
		}

		var answer ledger.Answer
		if err := json.Unmarshal([]byte(body), &answer); err != nil {
			w.T.Fatalf("%s: %v", f.evidence, err)
		}
		rows := slices.DeleteFunc(answer.Rows, func(r ledger.Row) bool { return r.Client == ledger.UnknownClient })
		if len(rows) == 0 {
			f.warning = missingRows.FindString(strings.Join(append(answer.Warnings, answer.Notes...), "\n"))
		}
		f.isInForce = len(rows) == 1 && rows[0].Count == 1
		return f
	}
}

// The policy.

var policyVersion = regexp.MustCompile(`policy (\d+), applied`)

// editPolicy follows the manual's steps for a change by hand.
func (w *world) editPolicy(edit func(string) string) {
	text, heading, _ := w.run(w.Alive()[0], nil, "policy", "show")
	version := policyVersion.FindStringSubmatch(heading)
	if version == nil {
		w.T.Fatalf("policy show names no version:\n%s%s", heading, text)
	}
	w.restrict("policy", "apply", w.Write("by-hand.yaml", edit(text)), "--replaces", version[1])
}

func (w *world) approveWaiver() {
	args := []string{"waiver", "request", approved + "@v1.0.0", "--reason", "urgent"}
	request := w.operate(append(args, w.remote(admin)...)...)
	w.operate("waiver", "approve", strings.Fields(request)[1], "--until", "14d")
}

func (w *world) withdrawWaiver(module string) {
	line := regexp.MustCompile(`(?m)^.*module: "?` + module + `.*\n`)
	w.editPolicy(func(text string) string { return line.ReplaceAllString(text, "") })
}

// runPipeline runs the manual's commands for a policy that is kept in git, until one fails.
func (w *world) runPipeline(verbs ...string) (output string, code int) {
	defer w.waitInSync()
	for _, verb := range verbs {
		args := append([]string{"policy", verb, w.file(gitFile), "--keep-waivers"}, w.remote(pipeline)...)
		stdout, stderr, code := w.run(w.Alive()[0], nil, args...)
		output += stdout + stderr
		if code != 0 {
			return output, code
		}
	}
	return output, 0
}

// Tokens and keys.

func (w *world) addToken(name string, flags ...string) {
	w.Write(name+".token", w.operate(append([]string{"token", "add", name}, flags...)...))
}

// makePersonalToken signs in with SSO, and makes a token on the account page.
func (w *world) makePersonalToken() {
	jar, _ := cookiejar.New(nil) // New never returns an error
	browser := &http.Client{Jar: jar, Transport: w.client.Transport}
	site := w.Nodes[0].URL
	w.WaitFor("a sign-in", func() bool {
		_, err := harness.BodyOf(browser, site+"/signin?"+url.Values{"with": {w.issuer}, "next": {"/account"}}.Encode())
		return err == nil
	}, w.Nodes[0].Output)

	resp, err := browser.PostForm(site+"/account", url.Values{"days": {"1"}, "label": {"laptop"}})
	page := w.bodyOf(resp, err)
	token := regexp.MustCompile(`mmt_p_\w+`).FindString(page)
	if token == "" {
		w.T.Fatalf("the account page has no new token:\n%s", page)
	}
	w.Write(person+".token", token)
}

func (w *world) checkSigningKey(n *harness.Node) finding {
	resp, err := w.client.Post(w.login(n, admin).URL+"/v1/signing-key", "application/json", strings.NewReader("{}"))
	body := w.bodyOf(resp, err)
	if resp.StatusCode != http.StatusOK {
		return finding{isUnclear: true, evidence: fmt.Sprintf("signing-key gets %d %q", resp.StatusCode, body)}
	}

	var signing struct{ Key string }
	if err := json.Unmarshal([]byte(body), &signing); err != nil {
		w.T.Fatal(err)
	}
	evidence := "the key is " + signing.Key + ", and the stolen one " + w.stolenKey
	return finding{isInForce: signing.Key != w.stolenKey, evidence: evidence}
}

// The files of the setup directory.

func (w *world) replaceCertificate() {
	w.issueCertificate(time.Now().AddDate(0, 3, 0))
	w.install(setupDir, "--replace")
}

func (w *world) checkCertificate(n *harness.Node) finding {
	conn, err := tls.Dial("tcp", n.Listen, w.tlsConfig)
	if err != nil {
		w.T.Fatal(err)
	}
	defer conn.Close()
	served := conn.ConnectionState().PeerCertificates[0]

	installed, err := tls.LoadX509KeyPair(w.host.file("tls.pem"), w.host.file("tls.key"))
	if err != nil {
		w.T.Fatal(err)
	}
	return finding{
		isInForce: !served.Equal(w.leakedCertificate),
		isUnclear: !bytes.Equal(served.Raw, installed.Leaf.Raw),
		evidence:  "the certificate expires on " + served.NotAfter.Format(time.DateOnly),
	}
}

func (w *world) replaceGitToken() {
	w.Write(setupDir+"/git-token", "new-git-token\n")
	w.install(setupDir, "--replace")
}

// checkGitToken requests a module that the node has never seen, and looks at what the git host gets.
func (w *world) checkGitToken(n *harness.Node) finding {
	w.get(n, admin, fmt.Sprintf("/%s/team/app%d/@v/list", harness.GitHost, time.Now().UnixNano()))
	sent, _ := w.sentGitToken.Swap("").(string)
	return finding{
		isInForce: sent != leakedGitToken,
		isUnclear: sent != strings.TrimSpace(harness.ReadFile(w.T, w.host.file("git-token"))),
		evidence:  fmt.Sprintf("the git host gets %q", sent),
	}
}
