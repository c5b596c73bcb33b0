package console

import (
	"cmp"
	"encoding/hex"
	"net/http"
	"slices"
	"strings"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/base/units"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/catalog"
)

// tokensPage holds the data for the "tokens" template.
type tokensPage struct {
	Tokens []api.Token
	People []string // all people with a token or a session, regardless of the filter
}

func showTokens(v *pageState) error {
	all, err := call(v, api.ListTokens, api.TokenQuery{Kind: "all"})
	if err != nil {
		return err
	}

	var people []string
	for _, t := range all { // sorted by owner
		if t.Person != "" {
			people = append(people, t.Person)
		}
	}

	if kind := cmp.Or(v.field("kind"), "all"); kind != "all" {
		if all, err = call(v, api.ListTokens, api.TokenQuery{Kind: kind}); err != nil {
			return err
		}
	}
	all = slices.DeleteFunc(all, func(t api.Token) bool { return !v.matches(searchedTexts(t)...) })
	// Sorting by kind puts the CI tokens first.
	slices.SortStableFunc(all, func(a, b api.Token) int { return strings.Compare(a.Kind, b.Kind) })

	v.Data = tokensPage{Tokens: firstRows(v, all, "token list"), People: slices.Compact(people)}
	return nil
}

// searchedTexts returns the texts in which the filter looks: the names and permissions in a token's row.
func searchedTexts(t api.Token) []string {
	texts := slices.Concat([]string{t.ID, t.Name, t.Label}, t.Read, t.Publish)
	if t.Admin {
		texts = append(texts, "admin")
	}
	if t.Edge {
		texts = append(texts, "edge")
	}
	if len(t.Publish) > 0 {
		texts = append(texts, "publishes")
	}
	return texts
}

// secondsField parses a form field as a duration, and returns it in seconds. zeroWord is the input
// that stands for 0, such as "never".
func (v *pageState) secondsField(name, zeroWord string) (int64, error) {
	if strings.EqualFold(v.field(name), zeroWord) {
		return 0, nil
	}
	d, err := units.ParseDuration(v.field(name))
	if err != nil || d < time.Second {
		return 0, layout.BadRequest("%s: %.40q is not %s, or a duration such as 12h or 90d", name, v.field(name), zeroWord)
	}
	return int64(d / time.Second), nil
}

func addToken(v *pageState) (err error) {
	q := api.TokenRequest{
		Name:    v.field("name"),
		Admin:   v.Form.Has("admin"),
		Edge:    v.Form.Has("edge"),
		Read:    strings.Fields(strings.ReplaceAll(v.field("read"), ",", " ")),
		Publish: strings.Fields(strings.ReplaceAll(v.field("publish"), ",", " ")),
	}
	if len(q.Read)+len(q.Publish) == 0 && !q.Admin && !q.Edge {
		return layout.BadRequest("name the modules that the token may read, or make it an admin")
	}
	if q.Lifetime, err = v.secondsField("lifetime", "never"); err != nil {
		return err
	}

	secret, hash, err := v.secretFor(q.Name)
	if err != nil {
		return err
	}
	q.Hash = hash
	return showSecret(v, api.AddToken, q, secret)
}

func rotate(v *pageState) (err error) {
	q := api.Rotation{Name: v.field("token")}
	prompt := question{
		Title:  "Rotate the token " + q.Name + "?",
		Effect: "It gets a new secret, and keeps its permissions.",
		Button: "Rotate",
	}
	if !v.confirmed(prompt) {
		return nil
	}
	if q.Overlap, err = v.secondsField("overlap", "0"); err != nil {
		return err
	}

	secret, hash, err := v.secretFor(q.Name)
	if err != nil {
		return err
	}
	q.Hash = hash
	return showSecret(v, api.RotateToken, q, secret)
}

// secretFor returns the secret that the form gives to a token, and its hash. A repeat of the form gets
// the same secret, so it must not bring back one that has ended.
func (v *pageState) secretFor(name string) (secret, hash string, _ error) {
	random, err := layout.FormSecret(v.r, v.Form)
	if err != nil {
		return "", "", err
	}
	t := catalog.Token{Name: name}
	secret = t.SecretFrom(random)

	isRevoked, err := v.config.Replica.Catalog.IsRevoked(v.r.Context(), t.Hash)
	if err != nil {
		return "", "", err
	}
	if isRevoked {
		return "", "", layout.Errorf(http.StatusConflict, "this form was sent before, and the token %s has since "+
			"been rotated or revoked; nothing was changed now", name)
	}
	return secret, hex.EncodeToString(t.Hash[:]), nil
}

// showSecret commits a token and displays its secret. The secret is not stored, so only a repeat of
// this request can show it again.
func showSecret[Q any](v *pageState, e api.Endpoint[Q, api.Token], request Q, secret string) error {
	t, err := call(v, e, request)
	if err != nil {
		return err
	}

	v.showSuccess(t.Confirmation, "The token %s has the secret below. Copy it now: no other page shows it.", t.Name)
	v.warn(t.Warnings)
	v.Secret = t.WithKey(secret)
	return nil
}

func revoke(v *pageState) error {
	q := api.Revocation{Token: v.field("token"), Person: v.field("person")}
	what := "the token " + cmp.Or(v.field("about"), q.Token)
	if v.Form.Has("person") {
		what = "all tokens and sessions of " + q.Person
	}

	exists, err := v.hasToken(q.Token, q.Person)
	if err != nil {
		return err
	}
	if !exists && q.Person == "" {
		return layout.Errorf(http.StatusForbidden, "there is no token %.100q; choose one from the list", q.Token)
	}

	prompt := question{
		Title:       "Revoke " + what + "?",
		Effect:      "This cannot be undone.",
		Button:      "Revoke",
		Action:      catalog.ActionTokenRevoke,
		HasNoTarget: !exists,
	}
	if !exists { // the revocation still ends a sign-in in progress
		prompt.Effect = "No person of this name has a token or a session now. Check the spelling."
	}
	if !v.confirmed(prompt) {
		return nil
	}

	if q.Person == "" {
		t, err := call(v, api.RevokeToken, q)
		if err == nil {
			v.showSuccess(t.Confirmation, "You have revoked %s.", what)
			v.adviseTrace(layout.ReadableName(t.Name))
			v.warn(t.Warnings)
			v.warnOfMadeTokens("Its holder", t.Made)
		}
		return err
	}

	answer, err := call(v, api.RevokePerson, q)
	if err != nil {
		return err
	}

	person := layout.ReadableName(answer.Person)
	switch {
	case len(answer.Revoked) > 0:
		v.showSuccess(answer.Confirmation, "You have revoked all tokens and sessions of %s: %d in all.",
			person, len(answer.Revoked))
		v.adviseTrace(person)
	case answer.SameName != "":
		v.showError(layout.BadRequest("nothing is revoked, because %s is a CI token and not a person", answer.SameName))
	default:
		v.showError(layout.BadRequest("%s had no tokens or sessions; choose a name from the list", person))
	}

	if answer.SameName != "" {
		v.addNotice(layout.Warn, "The CI token %s and its logins stay valid. Revoke it in the list of tokens.",
			answer.SameName)
	}

	v.warnOfMadeTokens("This person", answer.Made)
	return nil
}

// hasToken reports whether the cluster has a token of the person or, without a person, the token with
// the given name or id.
func (v *pageState) hasToken(token, person string) (bool, error) {
	if err := v.sync(); err != nil {
		return false, err
	}

	all, err := call(v, api.ListTokens, api.TokenQuery{Kind: "all", Person: person})
	return slices.ContainsFunc(all, func(t api.Token) bool {
		return person != "" || t.ID == token || t.ID == catalog.TokenID(token)
	}), err
}

// warnOfMadeTokens names the CI tokens that outlast the revocation of their creator.
func (v *pageState) warnOfMadeTokens(creator string, made []string) {
	if len(made) > 0 {
		v.addNotice(layout.Warn, "%s may have the secrets of these CI tokens, which stay valid. "+
			"Rotate them with the overlap 0, or revoke them: %s", creator, strings.Join(made, ", "))
	}
}

// adviseTrace leads to the first question after a leak.
func (v *pageState) adviseTrace(name string) {
	v.addNotice(layout.Note, "After a leak, search Downloads for the client %s, to see the addresses that used it.", name)
}
