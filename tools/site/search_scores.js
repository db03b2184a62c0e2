// Replaces Sphinx's weights, to list guides first, and decision records, formats and the changelog last.
var Scorer = {
    title: 15,
    partialTitle: 7,
    term: 5,
    partialTerm: 2,
    score([page, , , , score]) {
        if (/^(docs\/adr\/|spec\/|CHANGELOG)/.test(page)) {
            return score / 4;
        }
        return page.startsWith("docs/how-to/") ? score + 1 : score;
    },
};
