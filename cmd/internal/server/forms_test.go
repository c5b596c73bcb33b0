package server

import (
	"encoding/json"
	"errors"
	"maps"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
	"modmirror/replicate/tokens"
)

var (
	hiddenField   = regexp.MustCompile(`<input type="hidden" name="(once|seen|reviewed)" value="([^"]*)"`)
	replacesField = regexp.MustCompile(`name="replaces" value="(\d+)"`)
	shownSecret   = regexp.MustCompile(`id="secret">([^<]+)`)
)

// withHidden adds the fields to form with which the page's form is recognized when it is repeated.
func withHidden(page, form string) string {
	for _, field := range hiddenField.FindAllStringSubmatch(page, -1) {
		form += "|" + field[1] + "=" + field[2]
	}
	return form
}

// reviewed returns the form of a policy as the page of its review sends it.
func (v visitor) reviewed(form string) string {
	v.t.Helper()
	inForce := replacesField.FindStringSubmatch(v.want(200, "GET /admin/policy", ""))[1]
	return withHidden(v.want(200, "POST /admin/policy/test", form+"|replaces="+inForce), form)
}

// secretOn returns the new secret that a page shows, or "".
func secretOn(page string) string {
	if found := shownSecret.FindStringSubmatch(page); found != nil {
		return found[1]
	}
	return ""
}

// sendEverywhere sends a form to all nodes at once and then once more, as a double click and a reload
// do behind a balancer. It returns the secret, which all responses must show.
func (z *zones) sendEverywhere(v visitor, route, form string) string {
	secrets := make([]string, len(z.nodes))
	var clicks sync.WaitGroup
	for i, n := range z.nodes {
		clicks.Go(func() { secrets[i] = secretOn(v.at(n).want(200, route, form)) })
	}
	clicks.Wait()

	z.sleep(time.Minute)
	want := secretOn(v.want(200, route, form))
	for _, got := range secrets {
		if got != want || got == "" {
			z.t.Errorf("%s: got the secrets %q and %q, want one", route, got, want)
		}
	}
	return want
}

// wantAudits checks the number of audit entries with an action and a text.
func (z *zones) wantAudits(action, text string, want int) {
	z.t.Helper()
	filter := catalog.AuditFilter{Action: action, Text: text}
	got, err := z.lead().n.replica.Catalog.SearchAudits(z.t.Context(), filter)
	if err != nil || len(got) != want {
		z.t.Errorf("audit entries of %q with %q: got %v, %v, want %d", action, text, got, err, want)
	}
}

func (v visitor) wantToken(status int, secret string) {
	v.t.Helper()
	visitor{t: v.t, node: v.node, secret: secret}.want(status, "GET /v1/me", "")
}

func TestRepeatedFormMakesOneToken(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		pasted := z.visitor("boss", true, z.nodes[0])
		boss := pasted.signedIn()

		add := withHidden(boss.want(200, "GET /admin/tokens", ""), "name=ci|read=example.com|lifetime=1d")
		first := z.sendEverywhere(boss, "POST /admin/tokens/add", add)
		boss.wantToken(200, first)
		z.wantAudits(catalog.ActionTokenAdd, "ci reads", 1)

		rotation := func() string {
			return withHidden(boss.want(200, "POST /admin/tokens/rotate", "token=ci"), "token=ci|overlap=0|confirmed=1")
		}
		rotate := rotation()
		second := z.sendEverywhere(boss, "POST /admin/tokens/rotate", rotate)
		boss.wantToken(401, first)
		boss.wantToken(200, second)
		z.wantAudits(catalog.ActionTokenRotate, "", 1)

		// A reload neither undoes a later change, nor acts in a later session.
		third := secretOn(boss.want(200, "POST /admin/tokens/rotate", rotation()))
		boss.at(z.nodes[1]).want(409, "POST /admin/tokens/rotate", rotate, "has since been rotated or revoked")
		pasted.signedIn().want(409, "POST /admin/tokens/rotate", rotate, "from an earlier session")
		boss.wantToken(401, second)
		boss.wantToken(200, third)

		personal := withHidden(boss.want(200, "GET /account", ""), "label=laptop|days=1")
		laptop := z.sendEverywhere(boss, "POST /account", personal)
		z.wantAudits(catalog.ActionTokenAdd, `"laptop" with the admin role`, 1)

		visitor{t: z.t, node: z.nodes[1], secret: laptop}.want(200, "POST /v1/me/tokens/revoke", "{}")
		boss.want(403, "POST /account", personal, "has since been revoked")
		boss.wantToken(401, laptop)
		z.awaitAll()
	})
}

func TestRepeatedConfirmationChangesNothing(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		boss := z.visitor("boss", true, z.nodes[0]).signedIn()
		confirm := func(route, form string, status int, text string) (confirmation string) {
			confirmation = withHidden(boss.want(200, route, form), form+"|confirmed=1")
			boss.at(z.nodes[1]).want(200, route, confirmation)
			boss.at(z.nodes[2]).want(status, route, confirmation, text)
			return confirmation
		}

		// A token's ID depends only on its name, so a repeat would revoke its successor.
		z.visitor("ci", false, z.nodes[0])
		revoke := confirm("POST /admin/tokens/revoke", "token=ci", 200, "You have revoked the token ci")
		successor := z.visitor("ci", false, z.nodes[0])
		page := boss.want(409, "POST /admin/tokens/revoke", revoke, "token revoke: ci")
		boss.wantToken(200, successor.secret)

		boss.want(200, "POST /admin/tokens/revoke", withHidden(page, "token=ci|confirmed=1"), "You have revoked")
		boss.wantToken(401, successor.secret)

		const removal = "target=example.com/m@v1.0.0|reason=secret"
		remove := confirm("POST /admin/removals/change", removal, 409, "Nothing was changed now")
		confirm("POST /admin/removals/change", removal+"|undo=1", 409, "Nothing was changed now")
		boss.want(409, "POST /admin/removals/change", remove)
		z.wantAudits(catalog.ActionRemove, "", 1)
		z.awaitAll()
	})
}

// clickEverywhere sends a form to all nodes at once and then once more. Each response must have text.
func (z *zones) clickEverywhere(v visitor, status int, route, form, text string) {
	var clicks sync.WaitGroup
	for _, n := range z.nodes {
		clicks.Go(func() { v.at(n).want(status, route, form, text) })
	}
	clicks.Wait()
	v.want(status, route, form, text)
}

func TestRepeatedFormShowsTheFirstResult(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		ms := z.add("m", 2, 1000)
		boss, dev := z.visitor("boss", true, z.nodes[0]).signedIn(), z.visitor("dev", false, z.nodes[0])
		colleague := z.visitor("colleague", true, z.nodes[0])

		apply := boss.reviewed("replaces=0|text=rules: [{deny: example.com}]")
		z.clickEverywhere(boss, 200, "POST /admin/policy/apply", apply, "Policy 1 is in force.")
		colleague.want(200, "POST /admin/policy/apply", apply, "Nothing has changed")
		boss.want(403, "POST /admin/policy/apply", boss.reviewed("replaces=0|text=rules: []"), "changed meanwhile")

		approved, declined := "id="+dev.ask(ms[0]), "id="+dev.ask(ms[1])
		z.clickEverywhere(boss, 200, "POST /admin/waivers/approve", approved+"|until=14d", "is approved.")
		z.clickEverywhere(boss, 200, "POST /admin/waivers/decline", declined+"|reason=no", "is declined.")
		boss.want(403, "POST /admin/waivers/approve", approved+"|until=30d", "has already decided")
		boss.want(403, "POST /admin/waivers/approve", declined+"|until=14d", "has already decided")
		colleague.want(403, "POST /admin/waivers/approve", approved+"|until=14d", "has already decided")
		z.wantAudits(catalog.ActionWaiverApprove, "", 1)
		dev.want(200, "GET /refused/"+ms[1].String(), "", "Policy in force</dt><dd>2")

		own, err := z.nodes[0].serving().n.replica.Catalog.TokenOf(z.t.Context(), secretOn(boss.want(200, "POST /account", "days=1")))
		if err != nil {
			z.t.Error(err)
		}
		boss.want(200, "GET /account", "", own.ID()+` <span class="pill warn">admin`)
		dev.want(403, "POST /account", "revoke="+own.ID(), "has no token")
		boss.want(403, "POST /account", "revoke=0123456789abcdef", "has no token")
		z.clickEverywhere(boss, 303, "POST /account", "revoke="+own.ID(), "/account?revoked")

		const revoke = "POST /admin/tokens/revoke"
		confirmation := func(form string) string { return withHidden(boss.want(200, revoke, form), form+"|confirmed=1") }
		signedIn(z, z.nodes[0], tokens.Identity{Name: "o'brien@example.com"})
		mistyped, other := confirmation("person=nobody@example.com"), confirmation("token=colleague")
		z.clickEverywhere(boss, 200, revoke, confirmation("token=dev"), "You have revoked the token dev")
		person := confirmation("person=o'brien@example.com")
		z.clickEverywhere(boss, 200, revoke, person, "You have revoked all tokens")
		boss.want(200, revoke, person, "CI tokens that this person made")
		z.clickEverywhere(boss, 400, revoke, mistyped, "nobody@example.com had no tokens")
		boss.want(409, revoke, other, "Nothing was changed now")
		z.awaitAll()
	})
}

func TestRevokingAMistypedNameClaimsNothing(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		boss := z.visitor("boss", true, z.nodes[0]).signedIn()
		_, token := signedIn(z, z.nodes[0], tokens.Identity{Name: "dev@example.com"})

		const revoke = "POST /admin/tokens/revoke"
		var mistyped []string
		for _, form := range []string{"person=dev@exmaple.com", "person=dev@example.co"} {
			confirmation := withHidden(boss.want(200, revoke, form, "Check the spelling"), form+"|confirmed=1")
			z.clickEverywhere(boss, 400, revoke, confirmation, "had no tokens or sessions")
			mistyped = append(mistyped, confirmation)
		}
		boss.want(403, revoke, "token=nothing", "there is no token")
		boss.want(400, revoke, withHidden(boss.want(200, revoke, "person=boss"), "person=boss|confirmed=1"), "is a CI token")
		boss.wantToken(200, token)
		z.wantAudits(catalog.ActionTokenRevoke, "", 0)
		z.wantAudits(catalog.ActionSignInCancel, "nothing was revoked, because person boss had", 1)

		// The question of a node of 0.12.0 does not note that the name has no tokens.
		other := withHidden(boss.want(200, revoke, "token=boss"), "person=nobody@example.com|confirmed=1")
		boss.want(400, revoke, other, "had no tokens or sessions")

		// A later success does not count for the other tabs.
		const form = "person=dev@example.com"
		boss.want(200, revoke, withHidden(boss.want(200, revoke, form), form+"|confirmed=1"), "You have revoked")
		for _, confirmation := range mistyped {
			boss.want(400, revoke, confirmation, "had no tokens or sessions")
		}

		// A reload does not revoke a person who has signed in since.
		_, token = signedIn(z, z.nodes[0], tokens.Identity{Name: "dev@example.co"})
		page := boss.want(409, revoke, mistyped[1], "matched nothing when you opened the form")
		boss.wantToken(200, token)
		boss.want(200, revoke, withHidden(page, "person=dev@example.co|confirmed=1"), "You have revoked")
		z.awaitAll()
	})
}

func TestRevokingAPersonWithoutTokensEndsASignInInProgress(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		boss, began := z.visitor("boss", true, z.nodes[0]), time.Now()
		signIn := func(name string, began time.Time) error {
			_, _, err := z.nodes[1].serving().n.logins.People.SignIn(z.t.Context(), tokens.Identity{Name: name, Began: began}, "browser")
			return err
		}

		z.sleep(time.Second)
		boss.want(200, api.RevokePerson.Pattern(), `{"person":"dev@example.com"}`, `"revoked": []`)
		z.wantAudits(catalog.ActionTokenRevoke, "", 0)
		z.sleep(time.Second)

		if err := signIn("dev@example.com", began); !errors.Is(err, artifact.ErrPolicy) {
			z.t.Errorf("the sign-in in progress: got %v, want a refusal", err)
		}
		z.sleep(time.Second)
		boss.want(200, "GET /v1/tokens?person=dev@example.com", "", "[]")

		if err := errors.Join(signIn("dev@example.co", began), signIn("dev@example.com", time.Now())); err != nil {
			z.t.Errorf("another person, and a later sign-in: %v", err)
		}

		// The revoking node need not have applied that session yet.
		boss.at(z.nodes[2]).want(200, api.RevokePerson.Pattern(), `{"person":"dev@example.com"}`, `"session"`)
		z.wantAudits(catalog.ActionTokenRevoke, "dev@example.com: all tokens and sessions", 1)
		z.awaitAll()
	})
}

func TestEachFormWithoutASessionSaysThatNothingChanged(t *testing.T) {
	requireLogin := func(n *simNode) { n.extra = []string{"--require-login"} }
	inZones(t, 1, requireLogin, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		pasted := z.visitor("boss", true, z.nodes[0])
		session := pasted.signedIn()
		session.want(303, "POST /signout", "")
		browser := session.with(append(session.header, "Accept", "text/html")...)

		for _, path := range []string{
			"/admin/tokens/revoke", "/admin/tokens/rotate", "/admin/removals/change", "/admin/waivers/approve",
			"/admin/waivers/decline", "/account", "/device", "/modules/example.com/m", "/diff/example.com/m",
			"/refused/example.com/m@v1.0.0",
		} {
			location := browser.want(303, "POST "+path, "token=boss|confirmed=1", "/signin?next="+url.QueryEscape(path))
			browser.want(200, "GET "+location, "", "nothing was changed")
			pasted.signedIn().want(200, "GET "+location, "", "nothing was changed") // as after a sign-in in another tab
		}
		pasted.signedIn().want(200, "GET /admin/tokens/revoke", "", "boss")

		location := browser.want(303, "GET /admin/tokens", "")
		if page := browser.want(200, "GET "+location, ""); strings.Contains(page, "nothing was changed") {
			z.t.Error("a link has led to the notice about a form")
		}
		z.awaitAll()
	})
}

func TestAdminPagesExplainWhatTheyFind(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		boss, dev := z.visitor("boss", true, z.nodes[0]), z.visitor("dev", false, z.nodes[0])
		_, token := signedIn(z, z.nodes[0], tokens.Identity{Name: "sean.o'brien"})
		rowsOf := func(filter string) string {
			_, rows, _ := strings.Cut(boss.want(200, "GET /admin/tokens?q="+filter, "", "modmirror token edit"), "<tbody>")
			return rows
		}

		if rows := rowsOf("admin"); !strings.Contains(rows, "boss") || strings.Contains(rows, "dev") {
			z.t.Errorf("the filter admin gives the rows\n%s\nwant only that of boss", rows)
		}
		before := rowsOf("dev")
		dev.want(200, "GET /v1/me", "")
		if after := rowsOf("dev"); !strings.Contains(before, "not yet") || strings.Contains(after, "not yet") {
			z.t.Errorf("the row of a token before and after its first use:\n%s\n%s", before, after)
		}

		visitor{t: z.t, node: z.nodes[0], secret: token}.want(200, "GET /requests", "", "sean.o'brien waited")
		for _, search := range []string{"/admin/audit?actor=", "/admin/ledger?client=", "/admin/requests?client=", "/who?client="} {
			boss.want(200, "GET "+search+"sean", "", "full name")
		}
		boss.want(400, "POST /admin/removals/change", "target=example.com/m|reason=leak", "want MODULE@VERSION")
		z.awaitAll()
	})
}

func TestOnlyTheReviewedPolicyIsApplied(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		boss := z.visitor("boss", true, z.nodes[0]).signedIn()

		const apply, edit = "POST /admin/policy/apply", "|text=rules:\r\n- deny: example.org\r\n"
		first := boss.reviewed("replaces=0|text=rules: [{deny: example.com}]")
		review := boss.at(z.nodes[1]).want(409, apply, first+edit, "Nothing was applied", "+- deny: example.org")
		boss.want(409, apply, "replaces=0"+edit, "Nothing was applied")
		boss.want(400, apply, first+"|text=rules: <i>", "Nothing was applied", "rules: <i>")
		boss.want(200, "GET /admin/policy", "", "No policy was applied yet")

		boss.want(200, apply, withHidden(review, "replaces=0"+edit), "Policy 1 is in force", "deny: example.org")
		z.awaitAll()
	})
}

func TestInvalidInputIsKeptAndExplained(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		m := z.add("m", 1, 1000)[0]
		boss, dev := z.visitor("boss", true, z.nodes[0]), z.visitor("dev", false, z.nodes[0])
		boss.want(200, "POST /admin/policy/apply", boss.reviewed("replaces=0|text=rules: [{deny: example.com}]"))

		reason := strings.Repeat("é", 300)
		for _, page := range []string{
			dev.want(400, "POST /refused/"+m.String(), "reason="+reason, reason, "from 300 to 250 characters"),
			boss.want(400, "POST /admin/waivers/decline", "id="+dev.ask(m)+"|reason="+reason, reason, "to 250 characters"),
			boss.want(400, "POST /admin/removals/change", "target="+m.String()+"|reason="+reason, reason, "to 150 characters"),
			boss.want(400, "POST /admin/tokens/add", "name=my token|read=example.com|lifetime=1d", `value="my token"`),
		} {
			if _, main, _ := strings.Cut(page, "<main"); strings.Contains(main, artifact.ErrPolicy.Error()) {
				z.t.Errorf("the page blames the policy for invalid input:\n%s", main)
			}
		}
		z.awaitAll()
	})
}

func TestSearchesFindAPersonWithAnApostrophe(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		const name, recorded = "o'brien@example.com", "o%27brien@example.com"
		m := z.add("m", 1, 1000)[0]
		boss := z.visitor("boss", true, z.nodes[0])
		_, token := signedIn(z, z.nodes[0], tokens.Identity{Name: name})
		person := visitor{t: z.t, node: z.nodes[1], secret: token}

		boss.want(200, "POST /admin/policy/apply", boss.reviewed("replaces=0|text=rules: [{deny: example.com}]"))
		person.want(403, "GET "+harness.ArtifactPath(m, artifact.Zip), "")
		boss.want(200, "POST /admin/waivers/decline", "id="+person.ask(m)+"|reason=no")
		_, spare := signedIn(z, z.nodes[0], tokens.Identity{Name: name})
		visitor{t: z.t, node: z.nodes[0], secret: spare}.want(200, "POST /v1/me/tokens/revoke", "{}")
		z.sleep(time.Minute)

		for _, page := range []string{"requests?client=", "ledger?client=", "tokens?q=", "audit?q=", "audit?actor="} {
			_, rows, _ := strings.Cut(boss.want(200, "GET /admin/"+page+url.QueryEscape(name), ""), "<tbody>")
			if !strings.Contains(rows, name) || strings.Contains(rows, " "+recorded) {
				z.t.Errorf("/admin/%s%s has no row of that name, or has it with escapes:\n%s", page, name, rows)
			}
		}
		z.awaitAll()
	})
}

func TestRepeatedApprovalCompletesTheLogin(t *testing.T) {
	proofField := regexp.MustCompile(`proof=(\w+)`)
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		dev := z.visitor("dev", false, z.nodes[0])
		browser, otherBrowser := dev.signedIn(), dev.signedIn()
		laptop := visitor{t: z.t, node: z.nodes[1]}
		start := func() (login api.DeviceStarted) {
			if err := json.Unmarshal([]byte(laptop.want(200, "POST /v1/device", `{"port":1}`)), &login); err != nil {
				z.t.Error(err)
			}
			return login
		}

		login := start()
		_, link, _ := strings.Cut(login.URLComplete, "?")
		approve := link + "|decision=approve"

		browser.want(200, "POST /device", approve, "Approved")
		page := browser.at(z.nodes[2]).want(200, "POST /device", approve, "Approved")
		otherBrowser.want(404, "POST /device", approve, "already used")
		browser.want(404, "POST /device", link+"|decision=deny", "already used")
		browser.want(404, "POST /device", link, "already used")

		proof := strings.TrimPrefix(proofField.FindString(page), "proof=")
		poll := `{"deviceCode":"` + login.DeviceCode + `","proof":"` + proof + `"}`
		laptop.want(200, "POST /v1/device/poll", poll, "approved")
		browser.want(200, "POST /device", approve, "Return to your terminal")
		laptop.want(200, "POST /v1/device/poll", poll, "expired")

		login = start()
		code := "code=" + login.UserCode
		browser.want(200, "POST /device", code+"|decision=deny", "Denied")
		browser.want(200, "POST /device", code+"|decision=deny", "Denied")
		browser.want(404, "POST /device", code+"|decision=approve", "already used")
		laptop.want(200, "POST /v1/device/poll", `{"deviceCode":"`+login.DeviceCode+`"}`, "denied")
		z.awaitAll()
	})
}

func TestDraftOutlastsItsSession(t *testing.T) {
	requireLogin := func(n *simNode) { n.extra = []string{"--require-login"} }
	inZones(t, 1, requireLogin, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		pasted := z.visitor("boss", true, z.nodes[0])
		session := pasted.signedIn()
		session.want(303, "POST /signout", "")
		browser := session.with(append(session.header, "Accept", "text/html")...).at(z.nodes[1])
		z.sleep(time.Second)

		const draft = "rules: [{deny: example.com, reason: </textarea><i>old}]"
		const form = "replaces=0|text=" + draft
		browser.want(403, "POST /admin/policy/test", form, "Your session has ended", draft, `name="replaces" value="0"`)
		pasted.signedIn().want(200, "POST /admin/policy/test", form, "Apply on all nodes")

		const add = "name=ci|read=example.com|lifetime=1d"
		stale := withHidden(pasted.want(200, "GET /admin/tokens", ""), add)
		kept := browser.want(403, "POST /admin/tokens/add", stale, "Your session has ended", `name="name" value="ci"`)
		z.sendEverywhere(pasted.signedIn(), "POST /admin/tokens/add", withHidden(kept, add))

		const refused, reason = "POST /refused/example.com/m@v1.0.0", "</textarea><i>the release needs it"
		browser.want(403, refused, "reason="+reason, "Your session has ended", reason, "next=/account")
		browser.want(303, refused, "check=1", "/signin")

		visitor{t: z.t, node: z.nodes[1]}.want(401, "POST /admin/policy/apply", form)

		fromElsewhere := browser.with("Accept", "text/html", "Sec-Fetch-Site", "cross-site")
		if page := fromElsewhere.want(403, "POST /admin/policy/test", form); strings.Contains(page, draft) {
			z.t.Error("the page offers to send a form from another site")
		}
		z.awaitAll()
	})
}

func TestSignInEndsTheSessionThatItReplaces(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		dev, other := z.visitor("dev", false, z.nodes[0]), z.visitor("other", false, z.nodes[0])
		browser, elsewhere := dev.signedIn(), dev.signedIn()
		token := secretOn(browser.want(200, "POST /account", "days=1"))

		browser.at(z.nodes[1]).want(403, "POST /signin", "token=mmt_wrong")
		browser.want(200, "GET /account", "")

		browser.at(z.nodes[1]).want(303, "POST /signin", "token="+other.secret)
		z.sleep(time.Second)
		browser.want(401, "GET /account", "")
		elsewhere.want(200, "GET /account", "")
		dev.wantToken(200, token)
		z.wantAudits(catalog.ActionTokenAdd, "personal", 0) // it has no admin role
		z.awaitAll()
	})
}

func TestSignOutEndsTheSessionsOfTwoTabs(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		dev := z.visitor("dev", false, z.nodes[0])
		elsewhere := dev.signedIn()

		// Neither tab has a cookie yet, and the browser keeps the last one of each name.
		jar := map[string]string{}
		var tabs []visitor
		for _, n := range z.nodes[:2] {
			r := httptest.NewRequest("POST", "https://mirror.example.com/signin", strings.NewReader("token="+dev.secret))
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			w := httptest.NewRecorder()
			n.serving().n.port.ServeHTTP(w, r)

			var cookies []string
			for _, c := range w.Result().Cookies() {
				jar[c.Name] = c.Name + "=" + c.Value
				cookies = append(cookies, jar[c.Name])
			}
			tabs = append(tabs, elsewhere.with("Cookie", strings.Join(cookies, "; ")))
			tabs[len(tabs)-1].want(200, "GET /account", "")
		}

		elsewhere.with("Cookie", strings.Join(slices.Collect(maps.Values(jar)), "; ")).want(303, "POST /signout", "")
		z.sleep(time.Second)
		for _, tab := range tabs {
			tab.want(401, "GET /account", "")
		}
		elsewhere.want(200, "GET /account", "")
		z.awaitAll()
	})
}

func TestAccountPageNamesAnUnappliedRevocation(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		lead := z.lead().node
		dev := z.visitor("dev", false, lead).signedIn()
		own, err := lead.serving().n.replica.Catalog.TokenOf(z.t.Context(), secretOn(dev.want(200, "POST /account", "days=1")))
		if err != nil {
			z.t.Error(err)
		}

		z.cutOff(z.nodes[(lead.number+1)%3].zone)
		dev.want(303, "POST /account", "revoke="+own.ID(), "/account?unconfirmed")
		dev.want(200, "GET /account?unconfirmed", "", "is committed, but not all nodes have applied it")

		z.net.heal()
		z.sleep(time.Minute)
		z.awaitAll()
	})
}
