package oidc

import (
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4/jwt"

	"modmirror/mirror/artifact"
)

func TestPersonPublishesOnlyWhileARuleAllowsIt(t *testing.T) {
	t.Parallel()
	i := issuerWith("hd=b.test h.test")
	i.Rules[0].Publish = []string{"h.test/{team}"}
	person, err := i.person(claimsOf(t, `"email":"a@b.test","email_verified":true,"hd":"b.test","team":"shop"`))
	if err != nil {
		t.Fatal(err)
	}

	v := &Verifier{providers: []*Provider{{issuer: i}}}
	for rule, want := range map[string]bool{"h.test/{team}": true, "h.test": true, "h.test/hr": false} {
		i.Rules[0].Publish = []string{rule}
		r, err := v.Limit(person)
		if got := r.MayPublish("h.test/shop/sdk") == nil; err != nil || got != want || r.MayPublish("h.test/hr") == nil {
			t.Errorf("with publish: %s, got %q and %v, want h.test/shop: %v, and nothing else", rule, r.Publish, err, want)
		}
	}
}

func TestBuildOfGitLabJob(t *testing.T) {
	t.Parallel()
	want := artifact.Build{Repository: "shop/sdk", Commit: "c0ffee", Run: "7", Attested: true}
	if got := buildOf(claimsOf(t, `"project_path":"shop/sdk","sha":"c0ffee","pipeline_id":"7"`)); got != want {
		t.Errorf("buildOf() = %+v, want %+v", got, want)
	}
}

func TestJobDoesNotPublishWithARuleForPeople(t *testing.T) {
	t.Parallel()
	i, now := issuerWith("groups_direct=release h.test"), time.Now()
	i.Audience, i.Rules[0].Publish = "modmirror", []string{"h.test"}
	job := jwt.Claims{Issuer: i.URL, Audience: jwt.Audience{i.Audience}, Expiry: jwt.NewNumericDate(now.Add(time.Minute))}

	for clientID, want := range map[string]bool{"": true, "mirror": false} {
		i.Client.ID = clientID
		r, err := i.reader(job, claimsOf(t, `"groups_direct":["release"]`), now)
		if got := r.MayPublish("h.test/sdk") == nil; err != nil || got != want {
			t.Errorf("with the client-id %q, the job may publish: %v (error: %v), want %v", clientID, got, err, want)
		}
	}
}
