//go:build long

package server

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/replicate/tokens"
)

// browserOf signs a person in, and returns a visitor with the session, and one with a personal token.
func (z *zones) browserOf(id tokens.Identity, at *simNode) (browser, laptop visitor) {
	session, token := signedIn(z, at, id)
	return visitor{t: z.t, node: at, header: []string{"Cookie", "__Host-modmirror-session=" + session}},
		visitor{t: z.t, node: at, secret: token}
}

// startLogin starts a device flow, and returns the form field with its code, and the body of a poll.
func (v visitor) startLogin(body string) (code, poll string) {
	var s api.DeviceStarted
	_ = json.Unmarshal([]byte(v.want(200, "POST /v1/device", body)), &s)
	return "code=" + s.UserCode, `{"deviceCode":"` + s.DeviceCode + `"}`
}

// A code that a stranger sends needs more than a click, and gives no admin role.
func TestTypedCodeOfAnAdmin(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		boss, _ := z.browserOf(tokens.Identity{Name: "boss@example.com", Admin: true}, z.nodes[0])
		dev, _ := z.browserOf(tokens.Identity{Name: "dev@example.com"}, z.nodes[0])
		near, far := visitor{t: z.t, node: z.nodes[1]}, visitor{t: z.t, node: z.nodes[1], from: "198.51.100.7:1"}
		gets := func(poll string, status int) {
			var p api.DevicePolled
			if json.Unmarshal([]byte(near.want(200, "POST /v1/device/poll", poll)), &p) != nil || p.DeviceToken == nil {
				z.t.Errorf("the login is %s", p.State)
				return
			}
			visitor{t: z.t, node: z.nodes[2], secret: p.Secret}.want(status, "GET /v1/tokens", "")
		}

		code, poll := far.startLogin(`{"admin":true}`)
		boss.want(200, "POST /device", code, "comes from 198.51.100.7", "will not get the role", "I ran this command")
		boss.want(400, "POST /device", code+"|decision=approve", "type the words")
		boss.want(400, "POST /device", code+"|decision=approve|confirm=yes", "type the words")
		far.want(200, "POST /v1/device/poll", poll, "pending")
		boss.want(200, "POST /device", code+"|decision=approve|confirm=i ran this command ", "Approved")
		gets(poll, 403)
		code, _ = far.startLogin(`{}`)
		boss.want(200, "POST /device", code+"|decision=deny", "Denied")

		code, poll = near.startLogin(`{}`)
		if page := boss.want(200, "POST /device", code); strings.Contains(page, "<dt>Role") {
			z.t.Error("the page shows a role that the token does not get")
		}
		boss.want(200, "POST /device", code+"|decision=approve", "Approved")
		gets(poll, 403)

		code, poll = near.startLogin(`{"admin":true}`)
		boss.want(200, "POST /device", code, "admin role, and will get it")
		boss.want(400, "POST /device", code+"|decision=approve", "type the words")
		boss.want(200, "POST /device", code+"|decision=approve|confirm=I ran this command", "Approved")
		gets(poll, 200)

		code, poll = near.startLogin(`{"admin":true}`)
		dev.want(200, "POST /device", code+"|decision=approve", "Approved")
		gets(poll, 403)
		z.awaitAll()
	})
}

// Sessions, personal tokens, logins and waivers at a node that has no quorum, and after its return.
func TestPeopleAtANodeThatIsCutOff(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		lead, ms := z.lead().node, z.add("m", 2, 1000)
		cut, zip := z.nodes[(lead.number+1)%3], "GET "+harness.ArtifactPath(ms[0], artifact.Zip)
		boss, bossLaptop := z.browserOf(tokens.Identity{Name: "boss@example.com", Admin: true}, lead)
		dev, devLaptop := z.browserOf(tokens.Identity{Name: "dev@example.com"}, lead)
		anonymous := visitor{t: z.t, node: cut}
		anonymous.want(200, zip, "")
		boss.want(200, "POST /admin/policy/apply", boss.reviewed("replaces=0|text=rules: [{deny: example.com}]"))
		approval := "id=" + devLaptop.ask(ms[0]) + "|until=14d"
		z.sleep(time.Second)

		z.cutOff(cut.zone)
		z.sleep(30 * time.Second)
		dev.at(cut).want(200, "GET /account", "", "dev@example.com")
		dev.at(cut).want(503, "POST /account", "days=1", "existing ones keep working")
		anonymous.want(503, "POST /signin", "token="+devLaptop.secret, "existing ones keep working")
		devLaptop.at(cut).want(503, "POST /v1/me/tokens/revoke", "{}", "not in force")
		dev.at(cut).want(503, "POST /refused/"+ms[1].String(), "reason=x", "cannot make changes now")
		boss.at(cut).want(503, "POST /admin/waivers/approve", approval, "cannot make changes now")
		code, devPoll := anonymous.startLogin(`{}`)
		dev.want(404, "POST /device", code, "a node that does not respond")
		dev.at(cut).want(200, "POST /device", code+"|decision=approve", "Approved")
		anonymous.want(503, "POST /v1/device/poll", devPoll, "existing ones keep working")
		code, bossPoll := anonymous.startLogin(`{}`)
		boss.at(cut).want(200, "POST /device", code+"|decision=approve", "Approved")

		// The node keeps its last rules, and the admin is told.
		boss.want(200, "POST /admin/waivers/approve", approval, "is approved", "Node "+cut.name)
		bossLaptop.want(200, "POST /v1/tokens/revoke", `{"person":"dev@example.com"}`, `"unconfirmed"`)
		anonymous.want(403, zip, "")
		devLaptop.at(cut).want(200, "GET /v1/me", "")

		// A login that was approved there outlasts the outage, but not the revocation.
		z.net.heal()
		z.sleep(time.Minute)
		anonymous.want(200, zip, "")
		devLaptop.at(cut).want(401, "GET /v1/me", "")
		dev.at(cut).want(401, "GET /account", "")
		anonymous.want(403, "POST /v1/device/poll", devPoll, "was revoked")
		anonymous.want(200, "POST /v1/device/poll", bossPoll, "mmt_p_")
		boss.want(200, "POST /admin/policy/apply", boss.reviewed("replaces=2|text=rules: []"))
		z.awaitAll()
	})
}

// A node that hears its peers, but cannot apply the log, trusts no old session, token or policy.
func TestPeopleAtAnOutdatedNode(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		lead, ms := z.lead().node, z.add("m", 2, 1000)
		stale, zip := z.nodes[(lead.number+1)%3], "GET "+harness.ArtifactPath(ms[0], artifact.Zip)
		boss, bossLaptop := z.browserOf(tokens.Identity{Name: "boss@example.com", Admin: true}, lead)
		dev, devLaptop := z.browserOf(tokens.Identity{Name: "dev@example.com"}, lead)
		anonymous := visitor{t: z.t, node: stale}
		anonymous.want(200, zip, "")
		boss.want(200, "POST /admin/policy/apply", boss.reviewed("replaces=0|text=rules: [{deny: example.com/m1}]"))
		first, second := devLaptop.ask(ms[1]), bossLaptop.ask(ms[1])
		z.sleep(time.Second)

		z.breakLog(stale, simCatalogFull, 2*time.Minute)
		_, late := z.browserOf(tokens.Identity{Name: "late@example.com"}, lead)
		late.at(stale).want(503, "GET /v1/me", "")
		late.at(stale).want(503, "GET /v1/setup", "")
		boss.want(200, "POST /admin/waivers/decline", "id="+first+"|reason=no", "is declined")
		z.sleep(10 * time.Second)
		anonymous.want(200, zip, "")
		dev.at(stale).want(200, "GET /account", "")

		boss.want(200, "POST /admin/waivers/approve", "id="+second+"|until=1d", "is approved", "Node "+stale.name)
		bossLaptop.want(200, "POST /v1/tokens/revoke", `{"person":"dev@example.com"}`, `"unconfirmed"`)
		z.sleep(10 * time.Second)
		anonymous.want(503, zip, "", "has not applied")
		dev.at(stale).want(503, "GET /account", "", "has not applied")
		devLaptop.at(stale).want(503, "GET /v1/me", "", "has not applied")
		anonymous.want(503, "POST /signin", "token="+devLaptop.secret, "has not applied")

		z.sleep(4 * time.Minute) // the fault ends
		late.at(stale).want(200, "GET /v1/setup", "")
		devLaptop.at(stale).want(401, "GET /v1/me", "")
		boss.want(200, "POST /admin/policy/apply", boss.reviewed("replaces=2|text=rules: []"))
		z.awaitAll()
	})
}
