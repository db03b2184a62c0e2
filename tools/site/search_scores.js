// Replaces Sphinx's weights, to list the manual before decision records, formats and the changelog.
var Scorer = {
    title: 15,
    partialTitle: 7,
    term: 5,
    partialTerm: 2,
    score: ([page, , , , score]) => (/^(docs\/adr\/|spec\/|CHANGELOG)/.test(page) ? score / 4 : score),
};
