package catalog

import "modmirror/mirror/base/codec"

// MaxClaims bounds [Token.Claims], in bytes. The catalog does not interpret claims. Each node
// applies its own sign-in rules to them, because the rules are in its configuration.
const MaxClaims = 64 << 10

func (c IssueCommand) kind() byte {
	switch {
	case len(c.Token.Publish) > 0:
		return kindPublisherSignIn
	case c.Token.Claims != "":
		return kindSignIn
	}
	return kindIssue
}

// appendClaims appends t.Claims, which is the last field of an encoded token. Empty claims are
// omitted, so that nodes of older releases, which know personal tokens ([peopleLevel]) but not
// claims, can still decode the token.
func appendClaims(b []byte, t Token) []byte {
	if t.Claims == "" {
		return b
	}
	return codec.AppendString(b, t.Claims)
}

func decodeSignIn(d *codec.Decoder) IssueCommand {
	c := decodeIssue(d)
	if len(d.Rest) > 0 {
		c.Token.Claims = d.Text()
	}
	return c
}

// renewClaims copies the identity provider's claims, such as group memberships, from a new sign-in
// to the same person's existing tokens. If the person has moved to another group, the tokens then
// keep working after the sign-in rule for the old group is deleted.
func (s ownedTokens) renewClaims(signIn Token) error {
	all, err := s.byOwner(signIn.Owner)
	if err != nil || signIn.Claims == "" {
		return err
	}

	for _, t := range all {
		if t.Claims == signIn.Claims {
			continue
		}

		t.Claims = signIn.Claims
		if err := s.put(t); err != nil {
			return err
		}
	}
	return nil
}
