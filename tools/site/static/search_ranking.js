// Replaces Sphinx's ranking, which scores a page by its best word alone: every heading with "key" ties for "rotate key".
// Here, sections are scored in the manner of BM25, and each page is listed once, with its best section.

/** The manual's words, and what readers type instead. */
const SYNONYMS = {
    backup: "back up|backing up",
    kubernetes: "k8s",
    postgresql: "postgres",
    "high availability": "ha|highly available|redundancy|clustering",
    hsm: "hardware security modules?",
    tls: "ssl|https",
    certificate: "certs?",
    login: "sign in|log in|sso|single sign.on",
    move: "migrat(e|ing|ion)",
    "import key": "byok|bring your own key",
    "first five minutes": "quick ?start|get(ting)? started|tutorial",
    console: "web ui|web interface|gui|ui",
    speed: "performance|benchmarks?|throughput|latency",
    "request quota": "rate limit(s|ing)?",
    "audit trail": "audit log(s|ging)?",
    "command line": "cli",
    configuration: "config",
    reencrypt: "re-encrypt(s|ed|ing|ion)?",
    "disk full": "disks? fills? up|out of space|no space left",
    "domain key": "master keys?|root keys?",
    host: "nodes?",
    rollback: "roll back|go back|downgrade",
    shred: "gdpr|crypto.?shred(ding)?",
    sizes: "(system|hardware) requirements",
    undelete: "(recover|restore)( an?)? deleted",
    setup: "set up",
};
/** Queries that lead to a page in docs, although other pages use these words more, or in another sense. */
const KEYWORDS = {
    "how-to/audit-trail": "compliance, siem, splunk, syslog",
    "how-to/back-up-and-restore": "snapshot, export keys, which backup, backup types, backup strategy",
    "how-to/clients": "golang, python, java, javascript, nodejs, dotnet, library, integration",
    "how-to/development-and-ci": "mock, emulator, testing, local",
    "how-to/disaster-recovery": "dr, server died, dead server, dead host, host down, host failure, outage",
    "how-to/give-access": "permissions, api key, acl, access control, authorization, least privilege, multi tenant",
    "how-to/hardware-security-modules": "pkcs11",
    "how-to/health-and-metrics": "healthcheck, observability, dashboard, liveness",
    "how-to/install": "air gapped, airgap, offline, download, setup",
    "how-to/join-hosts": "cluster, scale out, scaling, replication, multi node",
    "how-to/operators-and-quorums": "four eyes, dual control, two person, approval",
    "how-to/production": "hardening, deploy, deployment, best practices, checklist",
    "how-to/sign-files": "code signing, signature",
    "how-to/kmip": "vmware, vsphere, esxi, nas, tde",
    "how-to/tls": "lets encrypt, let's encrypt, letsencrypt, acme, certbot, self signed",
    "how-to/troubleshooting": "faq, not working, help, problem, crash, won't start",
    "how-to/upgrade": "update, patch, new version",
    "how-to/users-and-roles": "permissions, rbac, access control, authentication",
    "how-to/web-identity": "ldap, active directory, saml, mfa, 2fa, oauth",
    "how-to/who-used-a-key": "cloudtrail, key usage",
    "how-to/wrong-clock": "ntp, time sync, clock skew",
    "reference/backups": "pitr, rpo, incremental",
    "reference/command-line": "env vars, environment variables, flags",
    "reference/configuration": "settings",
    "reference/operations": "api, api reference, rest api",
    "reference/systems": "os, supported os, platforms, prerequisites",
};
const KEYWORD_SCORE = 8;
/** The first pattern that matches a page's name applies. Most readers look for a guide. */
const PAGE_WEIGHTS = [
    [/^(docs\/adr\/|CHANGELOG|CONTRIBUTING|RECIPES|tests\/)|from-older-versions$|\/index$/, 0.45],
    [/^spec\//, 0.6],
    [/^docs\/(how-to|tutorial)\//, 1],
    [/./, 0.85],
];
const FIELD_WEIGHTS = { title: 0.9, heading: 1.2, links: 0.7, text: 1, pageText: 0.5 };
const TYPICAL_WORD_COUNTS = { title: 3, heading: 3, links: 30, text: 150, pageText: 1000 };
const PHRASE_WEIGHT = 0.4;
const MAX_RESULTS = 30;

const synonymPatterns = Object.entries(SYNONYMS).map(([words, others]) => [new RegExp(`\\b(${others})\\b`, "g"), words]);
const searchStemmer = new Stemmer();
const stemsByWord = new Map();
const indexedPages = SEARCH_PAGES.map(indexPage);

function listStems(text) {
    const normalized = synonymPatterns.reduce((result, synonym) => result.replace(...synonym), text.toLowerCase());
    const words = (normalized.match(/[a-z0-9]+/g) ?? []).filter((word) => !stopwords.has(word));
    for (const word of words) {
        if (!stemsByWord.has(word)) stemsByWord.set(word, searchStemmer.stemWord(word));
    }
    return words.map((word) => stemsByWord.get(word));
}

function indexPage(page) {
    const texts = page.sections.map(({ heading, text }) => listStems(`${heading} ${text}`));
    const shared = {
        title: listStems(page.sections[0]?.heading ?? ""),
        links: listStems(page.links.join(" ")),
        pageText: texts.flat(),
    };
    const sections = page.sections.map((section, index) => ({
        ...section,
        fields: { heading: listStems(section.heading), text: texts[index] },
    }));
    const keywords = KEYWORDS[page.name.replace("docs/", "")]?.split(", ") ?? [];
    return { name: page.name, fields: shared, sections, keywords: keywords.map(listStems) };
}

/** Count a term, which is a list of consecutive words. Each word is the set of the stems that match it. */
function countTerm(term, stems) {
    return stems.filter((_, start) => term.every((word, offset) => word.has(stems[start + offset]))).length;
}

/** Return each word and each pair of neighboring words. The fewer pages have a term, the more it weighs. */
function listQueryTerms(query) {
    const known = [...new Set(indexedPages.flatMap((page) => page.fields.pageText))];
    const expand = (stem) => (known.includes(stem) ? [stem] : known.filter((other) => other.includes(stem)));
    const words = listStems(query).map((stem) => new Set(expand(stem)));
    const pairs = words.slice(1).map((word, index) => [words[index], word]);
    return [...words.map((word) => [word]), ...pairs].map((term) => {
        const pageCount = indexedPages.filter((page) => countTerm(term, page.fields.pageText)).length;
        const rarity = Math.log(1 + indexedPages.length / (1 + pageCount));
        return { term, weight: term.length > 1 ? rarity * PHRASE_WEIGHT : rarity };
    });
}

/** Repetitions add less and less, and count for less in a long field. */
function scoreFields(term, fields) {
    let score = 0;
    for (const [name, stems] of Object.entries(fields)) {
        const count = countTerm(term, stems);
        score += (FIELD_WEIGHTS[name] * count) / (count + 0.6 + (0.6 * stems.length) / TYPICAL_WORD_COUNTS[name]);
    }
    return score;
}

/** A keyword counts for little in a longer query: "update key policy" is not about upgrades. */
function scoreKeywords(page, query) {
    const stems = listStems(query).filter((stem) => !["keystead", "how"].includes(stem));
    const matches = page.keywords.filter((keyword) => keyword.every((stem) => stems.includes(stem)));
    const share = Math.max(0, ...matches.map((keyword) => keyword.length)) / Math.max(1, stems.length);
    return KEYWORD_SCORE * share ** 3;
}

function findBestSection(page, terms, keywordScore) {
    const [, pageWeight] = PAGE_WEIGHTS.find(([pattern]) => pattern.test(page.name));
    const pageScores = terms.map(({ term }) => scoreFields(term, page.fields));
    let best = { score: 0 };
    for (const section of page.sections) {
        let score = keywordScore;
        for (const [index, { term, weight }] of terms.entries()) {
            // The logarithm prefers a section that has all terms to one that is full of a single term.
            score += pageWeight * weight * Math.log1p(pageScores[index] + scoreFields(term, section.fields));
        }
        if (score > best.score) best = { page, section, score };
    }
    return best;
}

function formatResult({ page, section, score }) {
    const [first] = page.sections;
    const title = section === first ? first.heading : `${first.heading} > ${section.heading}`;
    return [page.name, title, `#${section.anchor}`, null, score, `${page.name}.md`, "text"];
}

// Sphinx displays these results, and expects the best one last.
Search._performSearch = (query) => {
    document.getElementById("search-progress")?.replaceChildren();
    const terms = listQueryTerms(query);
    const matches = indexedPages
        .map((page) => findBestSection(page, terms, scoreKeywords(page, query)))
        .filter(({ score }) => score > 0);
    matches.sort((first, second) => first.score - second.score);
    return matches.slice(-MAX_RESULTS).map(formatResult);
};
