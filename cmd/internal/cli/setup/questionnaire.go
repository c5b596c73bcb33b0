package setup

import "slices"

// questions returns all inputs of "modmirror init", in the order in which the operator is asked.
// Each question stores its answer in a field of a.
func (a *Answers) questions() []question {
	return slices.Concat(
		a.networkQuestions(),
		a.Private.questions(),
		a.SignIn.questions(),
		a.backupQuestions(),
		a.securityQuestions(),
	)
}

func (a *Answers) networkQuestions() []question {
	return []question{
		{
			flag:     "name",
			value:    &a.Name,
			required: true,
			check:    checkName,
			text:     "`host` name that clients will use, such as goproxy.example.com",
		},
		{
			flag:     "nodes",
			list:     &a.Nodes,
			split:    splitList,
			required: true,
			check:    checkHost,
			checkAll: checkNodes,
			text:     "`hosts` that run the mirror, with commas: one, or at least three",
		},
		{
			flag:   "listen-cert",
			value:  &a.Cert,
			isPath: true,
			check:  checkFile,
			text:   "PEM `file` with the certificate chain for HTTPS",
		},
		{
			flag:      "listen-key",
			value:     &a.Key,
			dependsOn: "listen-cert",
			required:  true,
			isPath:    true,
			check:     checkFile,
			text:      "PEM `file` with the private key of the certificate",
		},
		{
			flag:         "listen",
			value:        &a.Listen,
			defaultValue: "3000",
			noValue:      "3000",
			check:        a.checkListen,
			text:         "`port` on which the nodes serve clients, such as 443",
		},
		{
			flag:  "trusted-proxies",
			list:  &a.TrustedProxies,
			split: splitList,
			check: checkProxy,
			text:  "`addresses` of load balancers in front of the nodes",
		},
		{
			flag:     "upstream",
			list:     &a.Upstream,
			split:    splitList,
			keepsNo:  true,
			checkAll: checkUpstream,
			text:     "`URLs` of module proxies to fetch from, as in GOPROXY, in place of the public one",
		},
	}
}

func (p *Private) questions() []question {
	return []question{
		{
			flag:  "git-host",
			list:  &p.GitHosts,
			split: splitList,
			check: checkGitHost,
			text:  "`prefixes` of your private modules, with commas, such as git.example.com,github.com/acme",
		},
		{
			flag:      "git-token-file",
			list:      &p.TokenFiles,
			split:     splitFiles,
			dependsOn: "git-host",
			isPath:    true,
			keepsNo:   true,
			checkAll:  p.checkTokenFiles,
			text:      "`files` with tokens that can read their repositories: for each prefix a file, or none",
		},
		{
			flag:      "old-proxy",
			value:     &p.OldProxy,
			dependsOn: "git-host",
			check:     checkURL,
			text:      "`URL` of the proxy that serves them today; it is asked before git",
		},
		{
			flag:      "old-proxy-token-file",
			value:     &p.OldProxyTokenFile,
			dependsOn: "old-proxy",
			isPath:    true,
			check:     checkSecret,
			text:      "`file` with a token for that proxy",
		},
	}
}

func (s *SignIn) questions() []question {
	return []question{
		{
			flag:      "signin-issuer",
			value:     &s.Issuer,
			dependsOn: "git-host",
			check:     checkIssuer,
			text:      "`URL` of the OIDC provider with which developers sign in",
		},
		{
			flag:      "signin-client-id",
			value:     &s.ClientID,
			dependsOn: "signin-issuer",
			required:  true,
			text:      "client `id` of the mirror at the provider",
		},
		{
			flag:      "signin-secret-file",
			value:     &s.SecretFile,
			dependsOn: "signin-issuer",
			isPath:    true,
			check:     checkSecret,
			text:      "`file` with the client secret",
		},
		{
			flag:         "signin-own",
			value:        &s.Own,
			dependsOn:    "signin-issuer",
			check:        checkYesNo,
			defaultValue: "no",
			noValue:      "no",
			yesValue:     "yes",
			text:         "`yes|no`: only people of your company have accounts at the provider",
		},
		{
			flag:      "signin-readers",
			list:      &s.Readers,
			split:     splitClaims,
			dependsOn: "signin-issuer",
			required:  true,
			check:     checkClaim,
			text:      "`claim=value` of the people who may read private modules, such as groups=developers; repeatable",
		},
		{
			flag:      "signin-admins",
			list:      &s.Admins,
			split:     splitClaims,
			dependsOn: "signin-issuer",
			check:     checkClaim,
			text:      "`claim=value` of the people who administer the mirror; repeatable",
		},
	}
}

func (a *Answers) backupQuestions() []question {
	return []question{
		{
			flag:  "bucket",
			value: &a.Bucket.URL,
			check: checkBucket,
			text:  "`s3://NAME/PREFIX` for a continuous backup",
		},
		{
			flag:      "bucket-endpoint",
			value:     &a.Bucket.Endpoint,
			dependsOn: "bucket",
			check:     checkURL,
			text:      "`URL` of the S3 server, unless it is Amazon's",
		},
		{
			flag:      "bucket-region",
			value:     &a.Bucket.Region,
			dependsOn: "bucket",
			text:      "`region` of the bucket",
		},
		{
			flag:      "bucket-access-key-file",
			value:     &a.Bucket.AccessKeyFile,
			dependsOn: "bucket",
			isPath:    true,
			check:     checkSecret,
			text:      "`file` with the access key id, unless the machines have a role",
		},
		{
			flag:      "bucket-secret-key-file",
			value:     &a.Bucket.SecretKeyFile,
			dependsOn: "bucket-access-key-file",
			required:  true,
			isPath:    true,
			check:     checkSecret,
			text:      "`file` with the secret key",
		},
		{
			flag:  "backup",
			value: &a.Backup,
			check: checkBackup,
			text:  "`directory` on each machine for a nightly backup and a weekly drill, such as a disk at /backup",
		},
	}
}

func (a *Answers) securityQuestions() []question {
	return []question{
		{
			flag:  "own-sumdb",
			value: &a.OwnSumDB,
			check: checkDatabase,
			text: "unused `name` for your own checksum database, such as sum.example.com; " +
				"without a bucket, every client must change GOSUMDB after a restore",
		},
		{
			flag:         "advisories",
			value:        &a.Advisories,
			defaultValue: DefaultAdvisories,
			yesValue:     DefaultAdvisories,
			noValue:      "off",
			text:         "`feed` of advisories whose malicious versions the first policy refuses, or off",
		},
		{
			flag:  "contact",
			value: &a.Contact,
			text:  "`address` that developers see when the policy refuses a version",
		},
	}
}
