// Runs the search of a built site, and fails unless each query finds its page among the first results.
// Usage: node check_search.js SITE [QUERIES]

const { readFileSync } = require("node:fs");
const { runInThisContext } = require("node:vm");

const MAX_RANK = 3;
const [site, queries = `${__dirname}/search_queries.txt`] = process.argv.slice(2);

// Stand-ins for the browser, and for the parts of Sphinx that display the page.
Object.assign(globalThis, { window: globalThis, document: { getElementById() {} }, _ready() {} });
for (const script of ["searchtools", "language_data", "search_pages", "search_ranking"]) {
    runInThisContext(readFileSync(`${site}/_static/${script}.js`, "utf8"));
}
if (!String(Search.query).includes("Search._performSearch(")) {
    throw new Error("this version of Sphinx does not call the function that search_ranking.js replaces");
}

for (const [, query, page] of readFileSync(queries, "utf8").matchAll(/^([^#\n]+): (\S+)$/gm)) {
    const found = Search._performSearch(query).map(([name]) => name);
    const first = found.reverse().slice(0, MAX_RANK);
    if (!first.includes(`docs/${page}`)) {
        console.error(`the search for "${query}" should find docs/${page}, but begins with: ${first.join(", ")}`);
        process.exitCode = 1;
    }
}
