package setup

import (
	"slices"

	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/azure"
	"modmirror/mirror/store/bucket/gcs"
)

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
			wording:  "Which host name will clients use? Example: goproxy.example.com",
			value:    &a.Name,
			required: true,
			check:    checkName,
			text:     "`host` name that clients will use, such as goproxy.example.com",
		},
		{
			flag:     "nodes",
			wording:  "Which machines will run the mirror? Name one host, or at least three, with commas.",
			list:     &a.Nodes,
			split:    splitList,
			required: true,
			check:    checkHost,
			checkAll: checkNodes,
			text:     "`hosts` that run the mirror, with commas: one, or at least three",
		},
		{
			flag:    "listen-cert",
			wording: "Should the mirror serve HTTPS? If so, name the PEM file with its certificate chain.",
			value:   &a.Cert,
			isPath:  true,
			check:   checkFile,
			text:    "PEM `file` with the certificate chain for HTTPS",
		},
		{
			flag:      "listen-key",
			wording:   "Which PEM file has the private key of that certificate?",
			value:     &a.Key,
			dependsOn: "listen-cert",
			required:  true,
			isPath:    true,
			check:     checkFile,
			text:      "PEM `file` with the private key of the certificate",
		},
		{
			flag:         "listen",
			wording:      "On which port should the nodes serve clients? HTTPS usually has 443.",
			value:        &a.Listen,
			defaultValue: "3000",
			noValue:      "3000",
			check:        a.checkListen,
			text:         "`port` on which the nodes serve clients, such as 443",
		},
		{
			flag:    "trusted-proxies",
			wording: "Are there load balancers in front of the nodes? If so, give their IP addresses.",
			list:    &a.TrustedProxies,
			split:   splitList,
			check:   checkProxy,
			text:    "`addresses` of load balancers in front of the nodes",
		},
		{
			flag:     "upstream",
			wording:  "From which proxies should the mirror fetch public modules? Give URLs, as in GOPROXY.",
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
			flag: "git-host",
			wording: "Do you have private modules? If so, give their path prefixes, with commas.\n" +
				"Example: git.example.com,github.com/acme",
			list:  &p.GitHosts,
			split: splitList,
			check: checkGitHost,
			text:  "`prefixes` of your private modules, with commas, such as git.example.com,github.com/acme",
		},
		{
			flag: "git-token-file",
			wording: "Which files have tokens that can read those repositories?\n" +
				"For each prefix, give a file or the word none.",
			list:      &p.TokenFiles,
			split:     splitFiles,
			dependsOn: "git-host",
			isPath:    true,
			keepsNo:   true,
			checkAll:  p.checkTokenFiles,
			text:      "`files` with tokens that can read their repositories: for each prefix a file, or none",
		},
		{
			flag: "old-proxy",
			wording: "Does another proxy serve those modules today? If so, give its URL.\n" +
				"The mirror tries it before git.",
			value:     &p.OldProxy,
			dependsOn: "git-host",
			check:     checkURL,
			text:      "`URL` of the proxy that serves them today; it is tried before git",
		},
		{
			flag:      "old-proxy-token-file",
			wording:   "Does that proxy need a token? If so, name the file that has it.",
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
			wording:   "Should developers sign in with SSO? If so, give the URL of your OIDC provider.",
			value:     &s.Issuer,
			dependsOn: "git-host",
			check:     checkIssuer,
			text:      "`URL` of the OIDC provider with which developers sign in",
		},
		{
			flag:      "signin-client-id",
			wording:   "Which client id does the mirror have at that provider?",
			value:     &s.ClientID,
			dependsOn: "signin-issuer",
			required:  true,
			text:      "client `id` of the mirror at the provider",
		},
		{
			flag:      "signin-secret-file",
			wording:   "Does that client have a secret? If so, name the file that has it.",
			value:     &s.SecretFile,
			dependsOn: "signin-issuer",
			isPath:    true,
			check:     checkSecret,
			text:      "`file` with the client secret",
		},
		{
			flag:         "signin-own",
			wording:      "Do only people in your company have accounts at that provider? Answer yes or no.",
			value:        &s.Own,
			dependsOn:    "signin-issuer",
			check:        checkYesNo,
			defaultValue: "no",
			noValue:      "no",
			yesValue:     "yes",
			text:         "`yes|no`: only people in your company have accounts at the provider",
		},
		{
			flag:      "signin-readers",
			wording:   "Who may read private modules? Give a claim and its value. Example: groups=developers",
			list:      &s.Readers,
			split:     splitClaims,
			dependsOn: "signin-issuer",
			required:  true,
			check:     checkClaim,
			text:      "`claim=value` of the people who may read private modules, such as groups=developers; repeatable",
		},
		{
			flag:      "signin-admins",
			wording:   "Who may administer the mirror? Give a claim and its value. Example: groups=platform",
			list:      &s.Admins,
			split:     splitClaims,
			dependsOn: "signin-issuer",
			check:     checkClaim,
			text:      "`claim=value` of the people who administer the mirror; repeatable",
		},
	}
}

// secretQuestion asks for the kind of key that the bucket's service has.
func (b *Bucket) secretQuestion() question {
	q := question{
		flag:      "bucket-secret-key-file",
		value:     &b.SecretKeyFile,
		dependsOn: "bucket",
		isPath:    true,
		text:      "`file` with the S3 secret key, Google's JSON credential, or Azure's account key or SAS",
	}

	switch bucket.ServiceOf(b.URL) {
	case bucket.Google:
		q.wording = "Which file has the JSON credential? Machines with a service account need none."
		q.check = gcs.CheckKeyFile
	case bucket.Azure:
		q.wording = "Which file has the account key or SAS? Machines with a managed identity need none."
		q.check = azure.CheckKeyFile
	default:
		q.wording = "Which file has the secret access key?"
		q.check, q.dependsOn, q.required = checkSecret, "bucket-access-key-file", true
	}
	return q
}

func (a *Answers) backupQuestions() []question {
	s3Bucket := "bucket"
	if service := bucket.ServiceOf(a.Bucket.URL); service != "" && service != bucket.S3 {
		s3Bucket = "bucket s3://NAME" // no question has this flag, so those that depend on it do not apply
	}

	return []question{
		{
			flag:    "bucket",
			wording: "Do you want a continuous backup in a bucket? If so, give it as\n" + bucket.Forms + ".",
			value:   &a.Bucket.URL,
			check:   checkBucket,
			text:    "`address` for a continuous backup: " + bucket.Forms,
		},
		{
			flag:      "bucket-endpoint",
			wording:   "What is the URL of the bucket's server? Amazon, Google and Azure need none.",
			value:     &a.Bucket.Endpoint,
			dependsOn: "bucket",
			check:     checkURL,
			text:      "`URL` of the bucket's server, unless it is the cloud's own",
		},
		{
			flag:      "bucket-region",
			wording:   "In which region is the bucket?",
			value:     &a.Bucket.Region,
			dependsOn: s3Bucket,
			text:      "`region` of the bucket",
		},
		{
			flag:      "bucket-access-key-file",
			wording:   "Which file has the access key id? Machines with an IAM role need none.",
			value:     &a.Bucket.AccessKeyFile,
			dependsOn: s3Bucket,
			isPath:    true,
			check:     checkSecret,
			text:      "`file` with the access key id, unless the machines have a role",
		},
		a.Bucket.secretQuestion(),
		{
			flag: "backup",
			wording: "Do you want a nightly backup and a weekly test restore?\n" +
				"If so, name a directory on each machine, such as a disk at /backup.",
			value: &a.Backup,
			check: checkBackup,
			text:  "`directory` on each machine for a nightly backup and a weekly drill, such as a disk at /backup",
		},
	}
}

func (a *Answers) securityQuestions() []question {
	return []question{
		{
			flag: "own-sumdb",
			wording: "Do you want a private checksum database? Give an unused name, like sum.example.com.\n" +
				"Without a bucket, every client must change GOSUMDB after a restore.",
			value: &a.OwnSumDB,
			check: checkDatabase,
			text: "unused `name` for your private checksum database, such as sum.example.com; " +
				"without a bucket, every client must change GOSUMDB after a restore",
		},
		{
			flag:         "advisories",
			wording:      "Which advisory feed should the initial policy use to block malware? Give a URL, or off.",
			value:        &a.Advisories,
			defaultValue: DefaultAdvisories,
			yesValue:     DefaultAdvisories,
			noValue:      "off",
			text:         "`feed` of advisories whose malicious versions the initial policy refuses, or off",
		},
		{
			flag:    "contact",
			wording: "Whom should developers contact if the policy refuses a version? Give an address.",
			value:   &a.Contact,
			text:    "`address` that developers see when the policy refuses a version",
		},
	}
}
