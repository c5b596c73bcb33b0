// The mirror's packages and its dependencies come from go.work, so their versions are never stale.
module modmirror/cmd/e2e/browser/signin

go 1.27.0

toolchain go1.27.5

require github.com/oauth2-proxy/mockoidc v0.0.0-20261103160011-e06ed0b7cb7f

require github.com/golang-jwt/jwt/v5 v5.3.1 // indirect
