// Draws the diagrams of a page in the colours of the current theme. Mermaid is large, so only pages with a diagram load it.
(() => {
    const diagrams = [...document.querySelectorAll(".mermaid")];
    if (diagrams.length === 0) return;
    const sources = diagrams.map((diagram) => diagram.textContent);
    const page = document.documentElement;
    let drawn;

    async function draw() {
        const theme = page.matches(".ayu, .coal, .navy") ? "dark" : "neutral";
        if (theme === drawn) return;
        drawn = theme;
        mermaid.initialize({ startOnLoad: false, theme });
        for (const [index, diagram] of diagrams.entries()) {
            diagram.innerHTML = (await mermaid.render(`diagram-${theme}-${index}`, sources[index])).svg;
        }
    }

    const script = document.createElement("script");
    script.src = `${path_to_root}mermaid.min.js`;
    script.onload = () => {
        draw();
        new MutationObserver(draw).observe(page, { attributeFilter: ["class"] });
    };
    document.head.append(script);
})();
