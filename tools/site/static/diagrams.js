for (const block of document.querySelectorAll(".highlight-mermaid")) {
    block.replaceChildren(block.textContent);
}
mermaid.initialize({ startOnLoad: false, theme: "neutral" });
mermaid.run({ querySelector: ".highlight-mermaid" });
