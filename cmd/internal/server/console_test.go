package server

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"fmt"
	stdhtml "html"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// visitor uses the pages of one simulated node.
type visitor struct {
	t      *testing.T
	node   *simNode
	secret string
	header []string
	plain  bool   // uses http
	from   string // the client's address; "": that of package httptest
}

func (z *zones) visitor(name string, isAdmin bool, at *simNode) visitor {
	token := catalog.Token{Name: name}
	secret := token.NewSecret()
	q := api.TokenRequest{Name: name, Hash: hex.EncodeToString(token.Hash[:]), Admin: isAdmin, Read: []string{"none.example.com"}, By: "root"}
	token, err := q.Token(time.Now())
	if err == nil {
		err = at.serving().n.replica.Tokens.AddToken(z.t.Context(), token)
	}
	if err != nil {
		z.t.Errorf("token %s: %v", name, err)
	}
	return visitor{t: z.t, node: at, secret: secret}
}

// want sends "METHOD path" with the form "a=b|c=d", or with JSON. It checks the status, and that
// the answer has each of texts.
func (v visitor) want(status int, route, form string, texts ...string) string {
	v.t.Helper()
	method, path, _ := strings.Cut(route, " ")
	if form != "" && !strings.HasPrefix(form, "{") {
		fields := url.Values{}
		for field := range strings.SplitSeq(form, "|") {
			name, value, _ := strings.Cut(field, "=")
			fields.Set(name, value)
		}
		form = fields.Encode()
	}
	r, w := httptest.NewRequest(method, "https://mirror.example.com"+path, strings.NewReader(form)), httptest.NewRecorder()
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.RemoteAddr = cmp.Or(v.from, r.RemoteAddr)
	if v.plain {
		r.TLS = nil
	}
	if v.secret != "" {
		r.Header.Set("Authorization", "Bearer "+v.secret)
	}
	for i := 0; i < len(v.header); i += 2 {
		r.Header.Set(v.header[i], v.header[i+1])
	}
	v.node.serving().n.port.ServeHTTP(w, r)
	body := w.Header().Get("Location") + stdhtml.UnescapeString(w.Body.String())
	hasMarkup := strings.HasPrefix(w.Header().Get("Content-Type"), "text/html") && strings.Contains(w.Body.String(), "<i>")
	for _, text := range append(texts, "") {
		if w.Code != status || !strings.Contains(body, text) || hasMarkup {
			_, main, _ := strings.Cut(body, "<main")
			v.t.Errorf("%s: got %d, want %d with %q, and no markup of users:\n%.300s\n%s", route, w.Code, status, text, body, main)
			break
		}
	}
	return body
}

func (v visitor) with(header ...string) visitor { v.header = header; return v }

func (v visitor) at(n *simNode) visitor { v.node = n; return v }

// signedIn returns v with a session cookie in place of its token.
func (v visitor) signedIn() visitor {
	r := httptest.NewRequest("POST", "https://mirror.example.com/signin", strings.NewReader("token="+v.secret))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	w := httptest.NewRecorder()
	v.node.serving().n.port.ServeHTTP(w, r)
	cookie, _, _ := strings.Cut(w.Header().Get("Set-Cookie"), ";")
	return visitor{t: v.t, node: v.node, header: []string{"Cookie", cookie}}
}

// ask asks for a waiver, and returns the id of the request.
func (v visitor) ask(m module.Version) string {
	v.t.Helper()
	var w api.Waiver
	body := fmt.Sprintf(`{"module":%q,"version":%q,"reason":"<i>urgent"}`, m.Path, m.Version)
	_ = json.Unmarshal([]byte(v.want(200, "POST /v1/waivers", body, `"open"`)), &w)
	return w.ID
}

func TestFromRefusalToWaiver(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		ms := z.add("m", 5, 1000)
		zip := func(i int) string { return "GET " + harness.ArtifactPath(ms[i], artifact.Zip) }
		page := "/refused/" + ms[0].String()
		older := module.Version{Path: ms[0].Path, Version: "v0.9.0"}
		z.source.publish(older, nil, 1000, false)
		z.get(z.nodes[0], harness.ArtifactPath(older, artifact.Zip))
		boss, dev, other := z.visitor("boss", true, z.nodes[0]), z.visitor("dev", false, z.nodes[1]), z.visitor("other", false, z.nodes[2])
		anonymous := visitor{t: z.t, node: z.nodes[2]}
		rules := "# ours\r\ncontact: sec@example.com\r\nrules:\r\n- {hold: example.com/m0, for: 7d}\r\n" +
			"- {deny: example.com, versions: v1.0.0, reason: <i>" + strings.Repeat("long ", 150) + "}\r\n"
		boss.want(200, "POST /admin/policy/apply", boss.reviewed("replaces=0|text="+rules), "Policy 1 is in force")

		anonymous.want(200, "GET "+page, "", "Look up its age") // a GET asks no other host
		refusal := anonymous.with("X-Forwarded-Prefix", "/go", "X-Forwarded-Host", "a b\x1b").
			want(403, zip(0), "", "\ndetails and waiver: https://mirror.example.com/go"+page+"\n")
		if len(refusal) > 648 || strings.Count(refusal, "\n") > 8 {
			z.t.Errorf("the go command cuts this off: %s", refusal)
		}
		anonymous.want(200, "GET "+page, "", "deny example.com v1.0.0", "hold example.com/m0 for 7d", "sec@example.com",
			"Sign in to request")
		const changes = "/diff/example.com/m0?from=v0.9.0&to=v1.0.0"
		boss.want(200, "GET "+page, "", changes)
		if strings.Contains(dev.want(200, "GET "+page, ""), "/diff/") {
			z.t.Error("a developer gets a link to changes that only an admin can see")
		}
		anonymous.want(200, "POST "+page, "check=1", "hold example.com/m0 for 7d")
		anonymous.want(401, "POST "+page, "reason=x")
		dev.with("Sec-Fetch-Site", "cross-site").want(403, "POST "+page, "reason=x")
		visitor{t: z.t, node: dev.node, secret: dev.secret, plain: true}.want(403, "POST "+page, "reason=x", "https only")
		dev.want(400, "POST "+page, "reason= ", "the reason must be")
		dev.want(400, "POST /refused/"+older.String(), "reason=x", "needs no waiver")
		dev.signedIn().want(303, "POST "+page, "reason=<i>two\r\nlines")
		dev.want(200, "GET "+page, "", "<i>two lines", "has not decided yet")
		id := dev.ask(ms[0]) // the same request
		dev.signedIn().want(303, "POST "+page, "reason=<i>two lines", page+"#waiver-"+id)
		dev.want(200, "GET "+page, "", `id="waiver-`+id+`"`)
		if body := other.want(200, "GET /v1/waivers", ""); strings.Contains(body, id) {
			z.t.Errorf("another developer sees the request: %s", body)
		}
		boss.want(200, "GET /admin", "", "1 waiver request", "version 1", "No backup is recorded", ms[0].String())
		boss.want(200, "GET /admin/waivers", "", "1 open", "token dev", "deny example.com v1.0.0 #", ", hold")

		approval := "id=" + id + "|until=14d"
		dev.want(403, "POST /admin/waivers/approve", approval)
		dev.want(403, "POST /v1/waivers/approve", "{}")
		boss.with("Sec-Fetch-Site", "cross-site").want(403, "POST /admin/waivers/approve", approval)
		boss.want(200, "GET /admin/waivers/approve?until=14d&id="+id, "", "1 open")
		boss.want(400, "POST /admin/waivers/approve", "id="+id+"|until=1999-01-01", "is not a date within")
		dev.want(403, zip(0), "")

		second := other.ask(ms[0])
		var approvals sync.WaitGroup // at once, on three nodes
		for i, id := range []string{id, dev.ask(ms[1]), dev.ask(ms[2])} {
			there := visitor{t: z.t, node: z.nodes[i], secret: boss.secret}
			approvals.Go(func() { there.want(200, "POST /admin/waivers/approve", "id="+id+"|until=14d", "is approved") })
		}
		approvals.Wait()
		for i, n := range z.nodes {
			visitor{t: z.t, node: n}.want(200, zip(i), "")
		}
		boss.want(200, "GET /admin/waivers", "", "another waiver is in force")
		boss.want(200, "POST /admin/waivers/decline", "id="+second+"|reason=twice", "another waiver is in force")
		boss.want(403, "POST /admin/waivers/decline", "id="+id+"|reason=late", "token boss has already decided")
		boss.want(200, "POST /admin/waivers/decline", "id="+dev.ask(ms[3])+"|reason=<i>never", "is declined")
		dev.want(200, "GET /refused/"+ms[3].String(), "", "<i>never", "Request a waiver")
		boss.want(200, "GET /admin/audit?q=waiver", "", "token boss", "waiver approve", "waiver decline")
		boss.want(200, "GET /admin/policy?from=1&version=4", "", "# ours\n", `"added">+  - {module: "example.com/m0"`)

		// An approval does not waive a rule that was added after the request.
		id = dev.ask(ms[4])
		rules += "default: deny\r\n"
		boss.want(409, "POST /admin/policy/test", "replaces=1|text="+rules, "Changes since you opened version 1", "default: deny")
		boss.want(403, "POST /admin/policy/apply", boss.reviewed("replaces=1|text="+rules), "changed meanwhile", "default: deny")
		boss.want(400, "POST /admin/policy/test", "replaces=4|text=rules: <i>", "line 1", "rules: <i>")
		boss.want(200, "POST /admin/policy/test", "replaces=4|text="+rules, "would refuse these", "withdraws the waiver for "+ms[0].String())
		boss.want(200, "POST /admin/policy/apply", boss.reviewed("replaces=4|text="+rules), "withdraws the waiver for "+ms[0].String())
		dev.want(200, "GET "+page, "", "withdrawn")
		boss.want(200, "POST /admin/waivers/approve", "id="+id+"|until=14d", "is still refused by: default")
		dev.want(403, zip(4), "")

		// Nor does it open a later deny rule.
		boss.want(200, "POST /admin/waivers/approve", "id="+dev.ask(ms[4])+"|until=14d", "is approved")
		dev.want(200, zip(4), "")
		var p api.Policy
		_ = json.Unmarshal([]byte(boss.want(200, "GET /v1/policy", "")), &p)
		rules = strings.Replace(p.Text, "rules:\n", "rules:\n- {deny: "+ms[4].Path+", reason: malware}\n", 1)
		boss.want(200, "POST /admin/policy/apply", boss.reviewed("replaces=7|text="+rules), "refuses "+ms[4].String()+" again")
		dev.want(403, zip(4), "", "malware")
		if list := dev.want(200, "GET /v1/waivers", "", `"overruled"`); strings.Contains(list, `"approved"`) {
			z.t.Errorf("a waiver that is not in force shows as approved: %s", list)
		}
		boss.want(200, "POST /admin/policy/apply", boss.reviewed("replaces=8|text="+rules), "Nothing has changed")
		boss.want(200, "POST /admin/policy/apply", boss.reviewed("replaces=8|text=rules: []"))
		z.awaitAll()
	})
}

func TestWaiverIsRenewedBeforeItEnds(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		m := z.add("m", 1, 1000)[0]
		boss, dev := z.visitor("boss", true, z.nodes[0]), z.visitor("dev", false, z.nodes[1])
		boss.want(200, "POST /admin/policy/apply", boss.reviewed("replaces=0|text=rules: [{deny: example.com}, {licenses: MIT}]"))
		zip := "GET " + harness.ArtifactPath(m, artifact.Zip)
		for range 2 { // the licence is known only after the first waiver
			dev.want(403, zip, "")
			boss.want(200, "POST /admin/waivers/approve", "id="+dev.ask(m)+"|until=30s")
		}

		boss.want(200, "GET /admin", "", "2 waivers</a> will end soon")
		boss.want(200, "GET /admin/waivers", "", "Ending soon", "/refused/"+m.String()+"#request")
		dev.want(200, "GET /refused/"+m.String(), "", "Request a renewal")

		page := boss.want(200, "POST /admin/waivers/approve", "id="+dev.ask(m)+"|until=90d", "is approved")
		if strings.Contains(page, "Ending soon") {
			z.t.Errorf("the page lists a renewed waiver as ending:\n%s", page)
		}
		z.sleep(30 * time.Second)
		dev.want(200, zip, "")
		z.awaitAll()
	})
}

func TestAdminPages(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		m, lead := z.add("m", 1, 1000)[0], z.lead().node
		zip := "GET " + harness.ArtifactPath(m, artifact.Zip)
		boss := z.visitor("boss", true, lead)
		holder := func(page string) visitor {
			found := append(regexp.MustCompile(`id="secret">([^<]+)`).FindStringSubmatch(page), "", "")
			return visitor{t: z.t, node: lead, secret: found[1]}
		}
		boss = boss.signedIn()
		ci := holder(boss.want(200, "POST /admin/tokens/add", "name=ci|read=example.com/a, example.com/b|lifetime=1d", "Copy it now"))
		ci.want(200, "GET /v1/me", "", "example.com/b")
		ci.want(403, "GET /admin/tokens", "")
		boss.want(400, "POST /admin/tokens/add", "name=<i>|read=example.com|lifetime=1d")
		boss.want(400, "POST /admin/tokens/add", "name=url|read=https://example.com/a|lifetime=Never", "https://example.com/a\" is not")
		if strings.Contains(boss.want(200, "GET /admin/tokens?q=example.com/b", "", "<strong>ci"), "<strong>boss") {
			z.t.Error("the filter has no effect")
		}
		next := holder(boss.want(200, "POST /admin/tokens/rotate", "token=ci|overlap=0|confirmed=1"))
		ci.want(401, "GET /v1/me", "")
		boss.want(200, "POST /admin/tokens/revoke", "token=ci", "Revoke the token ci?")
		boss.want(400, "POST /admin/tokens/revoke", "person=CI|confirmed=1", "The CI token ci and its logins stay valid")
		next.want(200, zip, "")
		boss.want(200, "POST /admin/removals/change", "target="+m.Path+"@v1.9.9|reason=bad|confirmed=1", "its zip was not stored")
		boss.want(200, "POST /admin/removals/change", "target="+m.String()+"|reason=<i>bad", "Remove "+m.String()+"?")
		boss.want(200, zip, "")
		boss.want(200, "GET /admin/ledger", "", m.String(), "fetched")
		boss.want(200, "GET /admin/affected", "", "no advisory feed")

		cut := z.nodes[(lead.number+1)%3]
		z.cutOff(cut.zone)
		z.sleep(30 * time.Second)
		removal := "target=" + m.String() + "|reason=<i>bad|confirmed=1"
		visitor{t: z.t, node: cut, header: boss.header}.want(503, "POST /admin/removals/change", removal, "cannot make changes now")
		boss.want(200, "POST /admin/removals/change", removal, "is removed", "Node "+cut.name, "does not have this change")
		z.net.heal()
		z.sleep(time.Minute)
		boss.want(200, "POST /admin/removals/change", removal, "was removed already")
		next.want(403, zip, "", "details: https://")
		next.want(200, "GET /refused/"+m.String(), "", "<i>bad", "No waiver can allow")
		next.want(403, "POST /refused/"+m.String(), "reason=please", "no waiver can allow")
		boss.want(200, "POST /admin/removals/change", removal+"|undo=1", "no longer removed")
		boss.want(200, "POST /admin/tokens/revoke", "token=ci|confirmed=1")
		next.want(401, "GET /v1/me", "")
		boss.want(200, zip, "")
		z.awaitAll()
	})
}

func TestWaiversNeverCallARefusedVersionAllowed(t *testing.T) {
	const allowed, refused = "do not refuse", "is refused by a removal, or by a rule"
	for name, tt := range map[string]struct{ route, form string }{
		"the rule is edited": {"POST /admin/policy/apply", "reason: see SEC-1}"},
		"a rule is added":    {"POST /admin/policy/apply", "reason: old}\n- {deny: example.com/m0}"},
		"it is removed":      {"POST /admin/removals/change", "target=example.com/m0@v1.0.0|reason=leak|confirmed=1"},
	} {
		t.Run(name, func(t *testing.T) {
			inZones(t, 1, nil, func(z *zones) {
				z.sleep(30 * time.Second) // for the feature level
				m := z.add("m", 1, 1000)[0]
				boss, dev := z.visitor("boss", true, z.nodes[0]), z.visitor("dev", false, z.nodes[0])
				boss.want(200, "POST /admin/policy/apply", boss.reviewed("replaces=0|text=rules:\n- {deny: example.com, reason: old}\n"))
				open := dev.ask(m)
				boss.want(200, "POST /admin/waivers/approve", "id="+boss.ask(m)+"|until=14d", allowed)

				form := tt.form
				if tt.route == "POST /admin/policy/apply" {
					var current api.Policy
					_ = json.Unmarshal([]byte(boss.want(200, "GET /v1/policy", "")), &current) // an empty text fails below
					form = boss.reviewed("replaces=2|text=" + strings.Replace(current.Text, "reason: old}", tt.form, 1))
				}
				boss.want(200, tt.route, form)
				dev.want(403, "GET "+harness.ArtifactPath(m, artifact.Zip), "")

				for _, body := range []string{
					boss.want(200, "GET /admin/waivers", "", refused),
					dev.want(200, "GET /v1/waivers", "", refused),
					boss.want(200, "POST /admin/waivers/decline", "id="+open+"|reason=no", refused),
				} {
					if strings.Contains(body, allowed) {
						z.t.Errorf("the version is refused, but the response is:\n%s", body)
					}
				}
				z.awaitAll()
			})
		})
	}
}
