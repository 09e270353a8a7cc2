import { visit } from "unist-util-visit";

// Models write maths in four ways. A single "$" follows Pandoc's rule, so that "$5 and $10" stays text.
const FORMULA = new RegExp(
  [
    /\\[\\$]/, // an escaped backslash or dollar sign
    /\\\[(?!\w*\\\])(?<block>[^\0]{1,4000}?)\\\]/, // but \[1\] is a citation
    /\\\((?<inline>[^\0]{1,4000}?)\\\)/,
    /(?<!\$)\$\$(?![$),.])(?<block2>(?:(?!\n\n)[^\0$]|\\\$){1,4000}?)(?<!\\)\$\$(?!\$)/,
    /(?<![\w$])\$(?![\s),])(?<inline2>(?:\\[^\0\n]|[^\0\n\\$]){1,1000})(?<!\s)\$(?![\w$])/,
  ]
    .map((pattern) => pattern.source)
    .join("|"),
  "g",
);

/** A plugin for remark, which turns each formula into `<formula tex isBlock>`. */
export function remarkFormulas() {
  return (tree, file) => {
    const text = String(file);
    const matches = [...withoutCodeAndLinks(text, tree).matchAll(FORMULA)];
    const formulas = matches.filter((match) => texOf(match) !== undefined);
    if (formulas.length === 0) return tree;

    // Markdown would read a formula's *, _ and | as its own. So the text is parsed again, with a link in each place.
    const marked = this.parse(withPlaceholders(text, formulas));
    visit(marked, "link", (link) => {
      const formula = formulas[/^formula:(\d+)$/.exec(link.url)?.[1]];
      if (formula) link.data = { hName: "formula", hProperties: propertiesOf(formula) };
    });
    return marked;
  };
}

/** The text with zeros in their place, which no formula can hold. */
function withoutCodeAndLinks(text, tree) {
  const characters = text.split("");
  visit(tree, ["code", "inlineCode", "link"], ({ type, url, position }) => {
    const isLiteral = type !== "link" || url.includes("://"); // f[x](y) is no link
    if (isLiteral && position) characters.fill("\0", position.start.offset, position.end.offset);
  });
  return characters.join("");
}

function withPlaceholders(text, formulas) {
  let marked = "";
  let end = 0;
  for (const [number, formula] of formulas.entries()) {
    marked += `${text.slice(end, formula.index)}<formula:${number}>`;
    end = formula.index + formula[0].length;
  }
  return marked + text.slice(end);
}

function texOf({ groups }) {
  return groups.block ?? groups.block2 ?? groups.inline ?? groups.inline2;
}

function propertiesOf(formula) {
  const { input, index, groups } = formula;
  const [quoteMarks] = /^( *>)*/.exec(input.slice(input.lastIndexOf("\n", index) + 1));
  const tex = texOf(formula).replaceAll(`\n${quoteMarks}`, "\n");
  return { tex: tex.trim(), isBlock: Boolean(groups.block ?? groups.block2) };
}
