package config

import (
	"time"

	"github.com/spf13/pflag"

	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/units"
	"modmirror/replicate/tokens"
)

// Access holds the settings for client authentication.
type Access struct {
	RequireLogin bool
	Trusted      []string // address ranges of trusted reverse proxies
	OIDC         Issuers

	PersonalMax Period // the longest lifetime of a personal token; 0 means the defaults of package tokens
	Session     Period // the lifetime of a session

	WebhookSecret string
}

func (c *Access) flags(fs *pflag.FlagSet) {
	fs.BoolVar(&c.RequireLogin, "require-login", false,
		"require a token for public modules and the pages, too; /healthz, /readyz and /metrics stay open")
	c.Session = Period(tokens.DefaultSession)
	fs.Var(&c.PersonalMax, "personal-token-max",
		"maximum lifetime of a personal token; 0 means 7d after SSO, and 90d after a sign-in with a CI token")
	fs.Var(&c.Session, "session-lifetime", "time after which a browser must sign in again")
	fs.StringVar(&c.WebhookSecret, "webhook-secret-file", "",
		"`file` with the secret of webhooks that announce new tags of private modules")
	fs.Var(&c.OIDC, "oidc",
		"OIDC `issuers` for SSO, or whose JWTs are accepted as tokens; configuration file only")
	fs.StringSliceVar(&c.Trusted, "trusted-proxies", nil,
		"`addresses` or networks of load balancers whose X-Forwarded-For is trusted; they must not include clients")
}

func (c *Access) validate() error {
	if c.PersonalMax != 0 {
		if err := checkLifetime("personal-token-max", c.PersonalMax); err != nil {
			return err
		}
	}
	if err := checkLifetime("session-lifetime", c.Session); err != nil {
		return err
	}

	if _, err := fairshare.ParseProxies(c.Trusted); err != nil {
		return Errorf("--trusted-proxies: %v", err)
	}
	return nil
}

func checkLifetime(flag string, lifetime Period) error {
	if d := time.Duration(lifetime); d < time.Minute || d > 10*365*units.Day {
		return Errorf("--%s %s: want 1m to 10 years, because people's tokens always expire", flag, &lifetime)
	}
	return nil
}

// Proxies returns the trusted proxies. c must be valid.
func (c *Access) Proxies() fairshare.Proxies {
	p, _ := fairshare.ParseProxies(c.Trusted)
	return p
}
