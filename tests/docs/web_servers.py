"""The programs of howto/client.md, for the tests that run them in process and under real servers."""

from tests.docs.pages import blocks, page


def program(text):
    """Return the page's first Python block that contains this text."""
    return next(block for language, block in blocks(page("client")) if language == "python" and text in block)


def embedding_app():
    """Return the FastAPI app after the edits that embed a replica in it."""
    app = program("from fastapi")
    client_and_lifespan = app[app.index("client = ") : app.index("app = FastAPI")]
    app = app.replace(client_and_lifespan, program("app.state.replica") + "\n\n")
    return app.replace("client.submit", "app.state.replica.submit")
